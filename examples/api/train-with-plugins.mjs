import { train } from 'heliotrope';
import { irises } from './irises.mjs';

const plugins = ['./plugins/sign-agreement.mjs', './plugins/clipped-sgd.mjs'].map(
  (file) => new URL(file, import.meta.url),
);
const outer = { ...irises.outer, averaging: 'sign-agreement', optimizer: 'clipped-sgd', learningRate: 1 };

const { summary } = await train({ ...irises, outer }, { plugins });
console.log(`${summary.status}: loss ${summary.validationLoss.before} -> ${summary.validationLoss.after}`);

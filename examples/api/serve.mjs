import { serve } from 'heliotrope';
import { irises } from './irises.mjs';

// Add `host: '0.0.0.0'` to accept islands from other machines.
const host = serve(irises, { islands: 1, port: 0, lan: false });
const { invitation } = await host.ready;
console.log(`node join.mjs '${invitation}'`);

const { summary } = await host;
console.log(`${summary.status}: loss ${summary.validationLoss.before} -> ${summary.validationLoss.after}`);

import { expect, it } from 'vitest';
import { checkContinued, checkOuter } from '../../src/config/checks/outer-checks.ts';
import { parseRunFile, resolveJob } from '../../src/config/run-file.ts';

const job = (file: object) => resolveJob(parseRunFile(JSON.stringify({ data: 'a', ...file }), 'f'), 'f');
const sharing = (outer: object) => ({ outer: { shareMomentumEvery: 3, ...outer } });

it.each([
  [{ inner: { optimizer: 'adamw', slowMomentum: {} } }, /slowMomentum .* inner.optimizer is adamw/],
  [{ ...sharing({}), inner: { optimizer: 'sgd' } }, /shareMomentumEvery .* inner.optimizer is sgd/],
  [sharing({ secureAggregation: {} }), /needs a second sum/],
  [sharing({ sampling: { sites: 2 } }), /outer.sampling picks some/],
  [sharing({ strategy: 'async' }), /one by one/],
  [sharing({ maxStaleness: 2 }), /maxStaleness is 2/],
  [sharing({ strategy: 'sparseloco' }), /holds most of it back/],
  [{ outer: { strategy: 'fedadam', averaging: 'heloco' } }, /adam keeps none/],
])('refuses %j', (file, message) => {
  expect(() => checkOuter(job(file))).toThrow(message);
});

it('a run that has begun may change how often it shares its momentum, and not whether', () => {
  const every = (shareMomentumEvery?: number) => job({ outer: { shareMomentumEvery } }).outer;
  expect(() => checkContinued(every(3), every(6))).not.toThrow();
  expect(() => checkContinued(every(3), every())).toThrow(/is left out, and this run was begun with 3/);
  expect(() => checkContinued(every(), every(3))).toThrow(/is 3, and this run was begun with none/);
});

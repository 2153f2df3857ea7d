import { expect, it } from 'vitest';
import { checkOuter, checkResumedSettings } from '../../../src/coordinator/config/checks/outer-checks.ts';
import { parseRunFile, resolveJob } from '../../../src/coordinator/config/run-file.ts';

const job = (file: object) => resolveJob(parseRunFile(JSON.stringify({ data: 'a', ...file }), 'f'), 'f');
const sharing = (outer: object) => ({ outer: { shareMomentumEvery: 3, ...outer } });

it.each([
  [{ inner: { optimizer: 'adamw', slowMomentum: {} } }, /slowMomentum .* inner.optimizer is adamw/],
  [{ ...sharing({}), inner: { optimizer: 'sgd' } }, /shareMomentumEvery .* inner.optimizer is sgd/],
  [sharing({ secureAggregation: {} }), /needs a second sum/],
  [sharing({ sampling: { sites: 2 } }), /outer.sampling selects only some/],
  [sharing({ strategy: 'async' }), /one at a time/],
  [sharing({ maxStaleness: 2 }), /maxStaleness is 2/],
  [sharing({ strategy: 'sparseloco' }), /holds most of it back/],
  [{ outer: { strategy: 'fedadam', averaging: 'heloco' } }, /adam has none/],
])('refuses %j', (file, message) => {
  expect(() => checkOuter(job(file))).toThrow(message);
});

it('a resumed run may change how often it shares momentum, but not whether it does', () => {
  const every = (shareMomentumEvery?: number) => job({ outer: { shareMomentumEvery } }).outer;
  expect(() => checkResumedSettings(every(3), every(6))).not.toThrow();
  expect(() => checkResumedSettings(every(3), every())).toThrow(/is not set, but this run was started with 3/);
  expect(() => checkResumedSettings(every(), every(3))).toThrow(/is 3, but this run was started with none/);
});

import { expect, it } from 'vitest';
import { afterExit } from '../../../src/energy/provider-page/joined-work.ts';

const errorOf = (code: string, what = 'It failed.') => ({ code, what, remedy: '' });
const QUARTER_HOUR_MS = 900_000;

it.each([
  ['an unreachable host', 3, errorOf('HELIO-4002'), 0, 'running', 15_000],
  ['a second crash', null, undefined, 1, 'running', 60_000],
  ['a fifth crash', null, undefined, 4, 'failed', QUARTER_HOUR_MS],
  ['a refusal that the host may undo', 4, errorOf('HELIO-4003'), 0, 'failed', QUARTER_HOUR_MS],
  ['a run that failed on its host', 1, { ending: 'failed' }, 0, 'failed', QUARTER_HOUR_MS],
  ['an invalid option', 2, errorOf('HELIO-1006'), 0, 'failed', undefined],
  ['a run that has ended', 4, { ...errorOf('HELIO-4003'), subcode: 'run-ended' }, 0, 'finished', undefined],
  ['a finished run', 0, { ending: 'finished' }, 0, 'finished', undefined],
])("the provider's page decides whether to try again after %s", (_, status, result, crashes, state, retryMs) => {
  const next = afterExit(status, result, crashes);
  expect([next.state, next.retryMs]).toEqual([state, retryMs]);
});

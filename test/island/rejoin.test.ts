import { expect, it } from 'vitest';
import type { Receipt } from '../../src/exchange/protocol/receipts.ts';
import { runWithRejoins } from '../../src/island/node/rejoin.ts';
import type { NodeIslandOptions } from '../../src/island/node/run-island.ts';
import { type ErrorCode, HelioError } from '../../src/util/errors.ts';

interface Session {
  readonly welcome?: { readonly rollsBack?: true };
  readonly isMerged?: boolean;
  readonly error?: ErrorCode;
}
const DIVERGES: Session = { welcome: { rollsBack: true }, error: 'HELIO-2002' };

/** The ending or error code, and the number of sessions. Once the given ones are used up, the run finishes. */
async function outcome(sessions: readonly Session[], signal = new AbortController().signal) {
  let count = 0;
  const run = async ({ onWelcome, onReceipt }: NodeIslandOptions) => {
    const { welcome, isMerged, error } = sessions[count++] ?? {};
    if (welcome !== undefined) onWelcome?.(welcome);
    if (isMerged) onReceipt?.({} as Receipt);
    if (error !== undefined) throw new HelioError(error, 'It failed.', 'Fix it.');
    return 'finished' as const;
  };
  const options = { signal, log: () => {} } as unknown as NodeIslandOptions;
  return [await runWithRejoins(options, run, async () => {}).catch(({ code }: HelioError) => code), count];
}

it('rejoins eight times after a loss that is not finite, counted from its last merged update', async () => {
  expect(await outcome(Array(20).fill(DIVERGES))).toEqual(['HELIO-2002', 9]);
  expect(await outcome(Array(20).fill({ ...DIVERGES, isMerged: true }))).toEqual(['finished', 21]);
});

it('does not rejoin a run that cannot roll back, after another error, or when its owner stops it', async () => {
  expect(await outcome([{ ...DIVERGES, welcome: {} }])).toEqual(['HELIO-2002', 1]);
  expect(await outcome([{ ...DIVERGES, error: 'HELIO-2001' }])).toEqual(['HELIO-2001', 1]);
  expect(await outcome([DIVERGES], AbortSignal.abort())).toEqual(['interrupted', 1]);
});

it('reports the divergence if the run has ended before it is back', async () => {
  expect(await outcome([DIVERGES, { error: 'HELIO-4003' }])).toEqual(['HELIO-2002', 2]);
  expect(await outcome([DIVERGES, { ...DIVERGES, error: 'HELIO-4002' }])).toEqual(['HELIO-4002', 2]);
});

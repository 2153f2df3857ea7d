import { codecFor } from '../../outer/codecs/index.ts';
import { mergedCodec } from '../../outer/settings.ts';
import { readInvitation } from '../../protocol/invitation.ts';
import { isExternal, onlyPyTorch } from '../../protocol/run-file/external.ts';
import { isQuestion, unitOf } from '../../protocol/run-file/job.ts';
import type { Offer } from '../../report/api-schema.ts';
import { HelioError } from '../../util/errors.ts';
import { VERSION } from '../../util/package.ts';
import { runIdentity } from '../folder/run-identity.ts';
import { runPublicKeyOf } from '../folder/run-key.ts';
import type { RunSource } from './run-source.ts';

/** Bytes of a row of a batch before training can begin: each is read from a piece of its own, packed. */
const ROW_BYTES = 64 * 1024;

/**
 * What a run asks of an island, for whoever has an invitation to it: before he lets his machine work, he is told for what.
 *
 * @throws HelioError HELIO-4003 when the invitation is none, is over, or is for another run
 */
export async function offerOf(source: RunSource, invitation: string | undefined, nowS: number): Promise<Offer> {
  if (invitation === undefined)
    throw new HelioError(
      'HELIO-4003',
      'The address has no invitation.',
      'Ask the host for one, and open the whole link.',
    );
  const { run, folder, job, parameters } = source;
  const publicKey = await runPublicKeyOf(folder);
  await readInvitation(invitation, publicKey, runIdentity(job.name, folder), nowS);
  const { state, islands, tokens } = source.now();
  const closed = CLOSED[state];
  // Only islands of this package ask: the loops of others know what they train.
  const isOpen = closed === undefined && !isExternal(job) && !isQuestion(job);
  const { what, remedy } = onlyPyTorch();
  const notHere = isQuestion(job) ? TABLES_ALONE : `${what} ${remedy}`;
  return {
    run,
    version: VERSION,
    isOpen,
    why: isOpen ? null : (closed ?? notHere),
    isPrivate: job.data.private,
    unit: unitOf(job),
    parameters,
    islands: islands.training + islands.joining,
    tokens,
    modelBytes: 4 * parameters,
    dataBytes: job.batch * ROW_BYTES,
    mergeBytes: mergeBytes(job, parameters),
  };
}

/** Of a question: a browser tab has no tables. */
const TABLES_ALONE =
  'This run asks a question about tables. Answer it with a table of yours: heliotrope join LINK --data ./records.csv';

/** Runs that take no island now: why, and what whoever was invited can do. */
const CLOSED: Readonly<Record<string, string>> = {
  finished: 'The run is over, and its model is trained. Ask its host for another one to join.',
  interrupted: 'The run was stopped. Ask its host whether it goes on, or for another one to join.',
  failed: 'The run has failed. Its host can mend it: this page sees when it goes on.',
  suspended: 'The run is paused. This page sees when it goes on.',
};

/** Of the two directions the larger one. */
function mergeBytes({ outer }: RunSource['job'], parameters: number): number {
  // As if it were one array: within a few bytes of what its tensors take.
  const all = { name: 'all', shape: [parameters], elements: parameters, role: 'other' } as const;
  const whole = { index: 0, elements: parameters, tensors: [all] };
  const down = mergedCodec(outer);
  return Math.max(codecFor(outer.upCodec, whole).mostBytes, codecFor(down, whole).mostBytes);
}

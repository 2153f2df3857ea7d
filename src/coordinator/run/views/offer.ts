import type { Offer } from '../../../api/schemas/access.ts';
import { codecFor } from '../../../exchange/outer/codecs/index.ts';
import { mergedCodec } from '../../../exchange/outer/settings.ts';
import { readInvitation, revokedInvitation } from '../../../exchange/protocol/invitation.ts';
import { onlyPyTorch } from '../../../exchange/protocol/run-file/external.ts';
import { handsOver, unitOf } from '../../../exchange/protocol/run-file/job.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { HelioError } from '../../../util/errors.ts';
import { VERSION } from '../../../util/package.ts';
import { voidedByRestore } from '../../run-folder/invitations-file.ts';
import { runIdentity } from '../../run-folder/run-identity.ts';
import { runPublicKeyOf } from '../../run-folder/run-key.ts';
import type { RunSource } from './run-source.ts';

/** Estimated download per batch row before training can start. Each row comes from its own compressed chunk. */
const ROW_BYTES = 64 * 1024;

/**
 * The terms that an invited user sees before agreeing to train. Throws HELIO-4003 without a valid invitation to this
 * run.
 */
export async function offerOf(source: RunSource, invitation: string | undefined, nowS: number): Promise<Offer> {
  if (invitation === undefined)
    throw new HelioError(
      'HELIO-4003',
      'The link contains no invitation.',
      "Ask the host's operator for an invitation, and open the complete link.",
    );
  const { run, folder, job, parameters } = source;
  const publicKey = await runPublicKeyOf(folder);
  const { id } = await readInvitation(invitation, publicKey, runIdentity(job.name, folder), nowS);
  if (voidedByRestore(folder)(id)) throw revokedInvitation();
  const { state, islands, tokens } = source.now();
  const why = CLOSED[state] ?? whyUnsupported(job);
  return {
    run,
    version: VERSION,
    isOpen: why === null,
    why,
    isPrivate: job.data.private,
    unit: unitOf(job),
    parameters,
    islands: islands.training + islands.joining,
    tokens,
    modelBytes: 4 * parameters,
    dataBytes: job.batch * ROW_BYTES,
    mergeBytes: mergeBytes(job, parameters),
    ...(handsOver(job) && { backupBytes: MAX_STATE_BYTES_PER_PARAMETER * parameters }),
  };
}

/** AdamW keeps two float32 values. */
const MAX_STATE_BYTES_PER_PARAMETER = 8;

/** A browser tab cannot answer a federated query, because it has no tables. */
const NEEDS_TABLE =
  'This run asks a question about tables. Answer it with your own table: heliotrope join LINK --data ./records.csv';

/** For each state in which a run accepts no islands: the reason, and what the invited user can do. */
const CLOSED: Readonly<Record<string, string>> = {
  finished: "The run has finished. Ask the host's operator for an invitation to another run.",
  interrupted:
    "The run was stopped. Ask the host's operator whether it will resume, or for an invitation to another run.",
  failed: "The run has failed. This page updates if the host's operator resumes it.",
  suspended: 'The run is paused. This page updates when it resumes.',
};

/** Bytes per merge in the larger of the two directions. */
function mergeBytes({ outer }: RunSource['job'], parameters: number): number {
  // Estimate the traffic by treating the model as one tensor, which is accurate to a few bytes.
  const all = { name: 'all', shape: [parameters], elements: parameters, role: 'other' } as const;
  const whole = { index: 0, elements: parameters, tensors: [all] };
  const down = mergedCodec(outer);
  return Math.max(codecFor(outer.upCodec, whole).mostBytes, codecFor(down, whole).mostBytes);
}

/** Only islands that train built-in models ask whether they can join this way. Null if they can. */
function whyUnsupported(job: RunSource['job']): string | null {
  switch (runKindOf(job).name) {
    case 'built-in':
    case 'rl':
      return null;
    case 'external': {
      const { what, remedy } = onlyPyTorch();
      return `${what} ${remedy}`;
    }
    case 'analytics':
      return NEEDS_TABLE;
  }
}

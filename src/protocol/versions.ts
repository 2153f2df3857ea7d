import { HelioError } from '../util/errors.ts';

/** Versions of the protocol that this one speaks. Both sides say a range, and speak the newest that both know. */
export const PROTOCOL_VERSION = 7;
export const OLDEST_PROTOCOL = 7;

/**
 * What else this one can: each side says its own, and uses what both have. A name that is not known is no error.
 *
 * receipts: it takes what the host signs of its merged work.
 * fetch: payloads may be asked for by their hash.
 * plan: it says what energy it expects, and keeps to what the run plans of the grid's.
 * holds-out: of private examples it holds out a share, and measures the model on those. Only islands say so.
 * short-pieces: pieces of a transfer may be shorter than a whole one, so that messages pass between them on a thin link.
 * gather: it puts payloads together from pieces that other islands have. Only islands say so.
 * regional: it averages with others of its region within a round, where a relay asks for that. Only islands say so.
 * files: it reads the run's own files on the disk that it shares with the coordinator. Only islands say so.
 * thin-link: over a thin link it packs its updates as it is asked, and trains on while one takes longer than a merge.
 * result: the island downloads the result when the run has finished (`result.ts`), and the host waits for that.
 * tables: the island reads tables by a layout of version 2, with missing values and dates.
 * text: it has version 2 of the text reader (`reader` of the preparation). Only islands say so.
 * stream: the island can train on streamed text (`streamIndexSchema` in `delivery.ts`).
 */
export const CAPABILITIES = [
  'receipts',
  'fetch',
  'plan',
  'holds-out',
  'short-pieces',
  'gather',
  'regional',
  'files',
  'thin-link',
  'result',
  'tables',
  'text',
  'stream',
] as const;

export interface Versions {
  readonly protocol: number;
  readonly oldest: number;
}

/**
 * The version that both sides speak.
 *
 * @throws HelioError HELIO-4006 where there is none: a skew is nobody's fault, and never counted as one
 */
export function agreedVersion(own: Versions, other: Versions, who: string): number {
  const newest = Math.min(own.protocol, other.protocol);
  if (newest >= Math.max(own.oldest, other.oldest)) return newest;
  const older = other.protocol < own.oldest ? who : 'this side';
  throw new HelioError(
    'HELIO-4006',
    `The ${who} speaks protocol ${range(other)}, this side ${range(own)}.`,
    `Install a newer Heliotrope where the older is: ${older}.`,
  );
}

const range = ({ protocol, oldest }: Versions): string =>
  protocol === oldest ? `${protocol}` : `${oldest} to ${protocol}`;

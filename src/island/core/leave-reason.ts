import { HelioError } from '../../util/errors.ts';

/** Tells the coordinator only the kind of error, because local messages may name files and quote their content. */
export function leaveReason(error: unknown): string {
  if (!(error instanceof HelioError)) return 'an unexpected internal error; its log has the details';
  // Send the host the text of protocol errors only: they reveal nothing that it does not already know.
  if (error.code.startsWith('HELIO-4')) return error.message.slice(0, 1_900);
  const kind = KINDS.get(error.code) ?? KINDS.get(error.code.slice(0, 7)) ?? 'it could not continue';
  return `${kind} (${error.code}); its log has the details`;
}

/** Keyed by error code or code prefix. */
const KINDS: ReadonlyMap<string, string> = new Map([
  ['HELIO-1002', 'the model dimensions are inconsistent'],
  ['HELIO-1003', 'its data cannot be used'],
  ['HELIO-1004', 'its data cannot be used'],
  ['HELIO-1006', 'its options are incompatible with the run'],
  ['HELIO-1007', 'it has no data of its own, and the run sends none'],
  ['HELIO-2002', 'its training diverged'],
  ['HELIO-2', 'its training engine failed'],
  ['HELIO-3', 'its disk could not be used'],
  ['HELIO-5', 'one of its processes hung or exited'],
]);

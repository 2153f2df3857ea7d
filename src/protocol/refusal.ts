import { type ErrorCode, HelioError } from '../util/errors.ts';
import { MODEL_AWAITED } from './external.ts';
import type { CoordinatorMessage } from './messages.ts';

/** A refusal that is not the last word: whoever is refused may ask again after a while. */
export class RefusedForNow extends HelioError {
  readonly retryAfterS: number;

  constructor(what: string, remedy: string, retryAfterS: number, code: ErrorCode = 'HELIO-4003') {
    super(code, what, remedy);
    this.retryAfterS = retryAfterS;
  }
}

/** Characters of an error that are told: some of them may be the other side's. */
const MOST_CHARACTERS = 2_000;

/** What somebody is told before his connection is closed. */
export function refusal(error: HelioError): CoordinatorMessage {
  const { code, what, remedy } = error;
  const again = error instanceof RefusedForNow ? { retryAfterS: error.retryAfterS } : {};
  return { kind: 'refused', code, what: what.slice(0, MOST_CHARACTERS), remedy, ...again };
}

/** The coordinator will not have this island; it is banned; no version is known to both. Asking again would change nothing. */
const FINAL = ['HELIO-4003', 'HELIO-4005', 'HELIO-4006'];

/** What of a refusal says whether it is the last word. */
type Refusal = Pick<Extract<CoordinatorMessage, { readonly kind: 'refused' }>, 'code' | 'retryAfterS'>;

/** Whether a refusal is the coordinator's last word. Of others the cause may pass: a damaged message, a limit, a coordinator that is starting. */
export const isFinal = ({ code, retryAfterS }: Refusal): boolean => retryAfterS === undefined && FINAL.includes(code);

/** To an island of this package: a run that awaits its model awaits one that no such island has. */
export const isFinalToIsland = (refusal: Refusal): boolean => refusal.code === MODEL_AWAITED || isFinal(refusal);

import { type ErrorCode, HelioError } from '../../util/errors.ts';
import type { CoordinatorMessage } from './messages.ts';

/** A temporary refusal: the client may retry after `retryAfterS`. */
export class RefusedForNow extends HelioError {
  readonly retryAfterS: number;

  constructor(what: string, remedy: string, retryAfterS: number, code: ErrorCode = 'HELIO-4003') {
    super(code, what, remedy);
    this.retryAfterS = retryAfterS;
  }
}

/** Error text may echo the peer's input, so its length is limited. */
const MAX_ERROR_CHARS = 2_000;

/** The `refused` message that is sent before a connection is closed. */
export function refusal(error: HelioError): CoordinatorMessage {
  const { code, what, remedy } = error;
  const again = error instanceof RefusedForNow ? { retryAfterS: error.retryAfterS } : {};
  return { kind: 'refused', code, what: what.slice(0, MAX_ERROR_CHARS), remedy, ...again };
}

/** Refusals that a retry cannot fix: not admitted, banned, or no common protocol version. */
const FINAL_CODES = ['HELIO-4003', 'HELIO-4005', 'HELIO-4006'];

type Refusal = Pick<Extract<CoordinatorMessage, { readonly kind: 'refused' }>, 'code' | 'retryAfterS'>;

/** Whether a refusal is permanent, unlike one for a corrupt message, a limit, or a coordinator starting up. */
export const isFinal = ({ code, retryAfterS }: Refusal): boolean =>
  retryAfterS === undefined && FINAL_CODES.includes(code);

/** Like `isFinal`, for a built-in island, which can never supply the external model that a run waits for. */
export const isFinalToIsland = (refusal: Refusal): boolean => refusal.code === MODEL_AWAITED || isFinal(refusal);

/** The refusal code while a run waits for its first island to upload the model. */
export const MODEL_AWAITED = 'HELIO-4010';

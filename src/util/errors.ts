/**
 * The error type for all user-facing errors.
 *
 * The message says what was wrong, with which value, and what to do. The code is stable and searchable; the exit code
 * tells scripts the kind of failure.
 */
export class HelioError extends Error {
  readonly code: ErrorCode;
  readonly remedy: string;
  /** Set where a caller must tell this error from others with the same code. */
  declare readonly subcode?: ErrorSubcode;

  /**
   * @param code stable identifier, one of {@link ERROR_CODES}
   * @param what the problem: file, line or key, and the offending value
   * @param remedy how the user can fix it
   */
  constructor(code: ErrorCode, what: string, remedy: string, options?: HelioErrorOptions) {
    super(`${what} ${remedy}`, options);
    this.name = 'HelioError';
    this.code = code;
    this.remedy = remedy;
    this.what = what;
    if (options?.subcode !== undefined) this.subcode = options.subcode;
  }

  readonly what: string;

  get exitCode(): number {
    return ERROR_CODES[this.code];
  }

  toJSON(): { code: ErrorCode; what: string; remedy: string; subcode?: ErrorSubcode } {
    const { code, what, remedy, subcode } = this;
    return { code, what, remedy, ...(subcode !== undefined && { subcode }) };
  }
}

/** Released codes cannot be split, because scripts test them. A subcode tells their cases apart. */
export type ErrorSubcode =
  /** HELIO-2003: an allocation failed during a computation. */
  | 'out-of-memory'
  /** The chosen engine or device cannot run the model, and another one might. */
  | 'engine-unavailable'
  /** HELIO-4006: the base model fails its check on a tiny copy, as it would on any machine with the same libraries. */
  | 'model-refused'
  /** HELIO-4003: the run that the island wanted to join is over. */
  | 'run-ended';

export interface HelioErrorOptions extends ErrorOptions {
  readonly subcode?: ErrorSubcode | undefined;
}

export type ErrorJson = ReturnType<HelioError['toJSON']>;

/** Rebuilds an error that another thread or process has sent. */
export const errorFromJson = ({ code, what, remedy, subcode }: ErrorJson, options?: ErrorOptions): HelioError =>
  new HelioError(code, what, remedy, { ...options, subcode });

/** Every error code and its exit status: 1 failed, 2 usage, 3 unreachable, 4 refused, 5 timed out. */
export const ERROR_CODES = {
  'HELIO-1001': 2, // run file: syntax error, unknown key, or wrong type or range
  'HELIO-1002': 2, // model: incompatible dimensions
  'HELIO-1003': 2, // data: missing, empty, unreadable or too short
  'HELIO-1004': 2, // tokenizer: unsupported file, or a larger vocabulary than the corpus supports
  'HELIO-1005': 2, // run name or folder: not found, or not a run
  'HELIO-1006': 2, // command line: unknown option or invalid value
  'HELIO-1007': 2, // data: the run uses private data, and this island has none
  'HELIO-1008': 2, // solar model: invalid location, time, panels or inverter, or kW instead of W
  'HELIO-1009': 2, // solar model: invalid or insufficient weather data
  'HELIO-1010': 2, // home model: invalid battery, reserve, limit or power
  'HELIO-1011': 2, // site file: syntax error, unknown key, invalid value, or conflicting settings
  'HELIO-1012': 2, // energy accounting: a meter reading decreases or jumps, or a record or factor is invalid
  'HELIO-1013': 2, // task file: syntax error, unsupported key, or an item that cannot be scored
  'HELIO-1014': 2, // reward: it throws, times out, or returns no finite number
  'HELIO-2001': 1, // engine: the graph or session could not be built or run
  'HELIO-2002': 1, // training diverged: the loss stays far above its minimum, or a loss or gradient is not finite
  'HELIO-2003': 2, // engine: this machine lacks the requested device, precision or memory
  'HELIO-2004': 1, // outer step: an averaging rule or optimizer threw or produced non-finite values
  'HELIO-2005': 1, // engine: the PyTorch process failed or ended unexpectedly
  'HELIO-2006': 1, // engine: PyTorch, Python or uv could not be downloaded or installed
  'HELIO-3001': 1, // checkpoint or weights: truncated, inconsistent or in an unknown format
  'HELIO-3002': 1, // file system: no space left
  'HELIO-3003': 4, // file system: permission denied
  'HELIO-3004': 1, // file system: other failure
  'HELIO-3005': 1, // store: locked by another process
  'HELIO-3006': 3, // store: the database or blob store is unreachable or unusable
  'HELIO-3007': 1, // run or store: written by a newer version of Heliotrope
  'HELIO-3008': 3, // Hub: an upload was refused or interrupted
  'HELIO-4001': 1, // port in use
  'HELIO-4002': 3, // coordinator unreachable or connection lost
  'HELIO-4003': 4, // protocol: the peer refused the connection, or uses another version
  'HELIO-4004': 4, // protocol: malformed or oversized message
  'HELIO-4005': 4, // protocol: the island is banned or suspended from the run
  'HELIO-4006': 4, // protocol: the peers have no protocol version or required feature in common
  'HELIO-4007': 4, // protocol: an update was excluded from a merge; the island continues
  'HELIO-4008': 4, // protocol: an update has an invalid signature or non-finite values
  'HELIO-4009': 4, // data: the host serves no data, or the data do not match their hash
  'HELIO-4010': 4, // protocol: the run is waiting for its first island to upload the model
  'HELIO-4011': 4, // privacy: a host request would reveal one island's update, or the site has not approved it
  'HELIO-4012': 4, // federated analytics: the site lacks a queried column, or the query exceeds its privacy budget
  'HELIO-4013': 4, // relay: the request cannot be relayed, or the relay is unavailable
  'HELIO-5001': 5, // timeout: no island joined, or a peer did not respond
  'HELIO-5002': 1, // an island or coordinator process keeps failing
  'HELIO-5003': 1, // a hosted run ended with an unexpected error
  'HELIO-6101': 3, // meter: unreachable or connection lost
  'HELIO-6102': 1, // meter: the response has no usable value
  'HELIO-6103': 2, // meter template: syntax error, unknown key, wrong type or missing setting
  'HELIO-6104': 4, // meter: authentication failed; the user name, password or token is wrong or missing
  'HELIO-6105': 5, // meter: timeout
  'HELIO-6201': 3, // grid or weather service: unreachable, timed out or busy
  'HELIO-6202': 1, // grid or weather service: the response has no usable data
  'HELIO-6203': 2, // grid or weather settings: wrong or missing file, zone or token
  'HELIO-6204': 4, // grid or weather service: the token is invalid or lacks permission
  'HELIO-7001': 2, // market: invalid amount or message
  'HELIO-7002': 4, // market: not allowed in the current state, such as closed, already accepted or full
  'HELIO-7003': 4, // ledger: insufficient funds
  'HELIO-7004': 1, // ledger: the journal is corrupt, or the accounts do not balance
  'HELIO-7005': 4, // market: the message is unsigned, expired, or concerns another participant's resources
  'HELIO-7006': 4, // market: no offer matches the order, or this offer does not
} as const;

export type ErrorCode = keyof typeof ERROR_CODES;

/**
 * Converts a file system or network error into a {@link HelioError} that names the path and a remedy.
 *
 * @param doing the failed action, as a verb phrase: "write the checkpoint runs/a/model.safetensors"
 */
export function explainSystemError(error: unknown, doing: string): HelioError {
  if (error instanceof HelioError) return error;
  const code = (error as NodeJS.ErrnoException | null)?.code ?? '';
  const detail = error instanceof Error ? error.message : String(error);
  switch (code) {
    case 'ENOSPC':
    case 'EDQUOT':
      return new HelioError(
        'HELIO-3002',
        `No space left on the disk to ${doing}.`,
        'Free some space and run the same command again; nothing was half-written.',
        { cause: error },
      );
    case 'EACCES':
    case 'EPERM':
    case 'EROFS':
      return new HelioError(
        'HELIO-3003',
        `No permission to ${doing} (${code}).`,
        // Windows also reports a file that is in use as EPERM.
        globalThis.process?.platform === 'win32'
          ? 'Close the programs that have it open, change its permissions, or choose another folder.'
          : 'Change its owner or permissions, or choose another folder.',
        { cause: error },
      );
    case 'EADDRINUSE':
      return new HelioError(
        'HELIO-4001',
        `The port is in use: could not ${doing}.`,
        'Choose another with --port, or use --port 0 for any free port.',
        { cause: error },
      );
    default:
      return new HelioError(
        'HELIO-3004',
        `Could not ${doing}: ${detail}.`,
        'Fix the cause and run the same command again.',
        { cause: error },
      );
  }
}

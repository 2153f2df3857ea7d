import { RUN_PATH } from '../protocol/messages.ts';

/** Which run of a port a path is for. */
export interface Place {
  /** Undefined: the only one that is there. */
  readonly run: string | undefined;
  /** The path as the run itself knows it. */
  readonly path: string;
}

const ISLANDS = /^\/v1\/runs\/([^/]+)\/island$/;
const COORDINATORS = /^\/v1\/runs\/([^/]+)\/coordinator(\/.+)$/;
/** What a coordinator answers itself; everything else is its host's matter. */
const OWN = /^\/(healthz|readyz|metrics|v1\/(status|join-requests|knocks|invitations|receipts|plan|lan|data)(\/.*)?)$/;
const OUTSIDE_V1 = /^\/(healthz|readyz|metrics)$/;

/** Where an island's WebSocket goes; undefined where it goes nowhere. */
export function islandPlace(path: string): Place | undefined {
  if (path === RUN_PATH) return { run: undefined, path };
  const run = ISLANDS.exec(path)?.[1];
  return run === undefined ? undefined : { run, path };
}

/** Which coordinator answers a request; undefined where none does. */
export function coordinatorPlace(path: string): Place | undefined {
  if (OWN.test(path)) return { run: undefined, path };
  const [, run, rest] = COORDINATORS.exec(path) ?? [];
  if (run === undefined || rest === undefined) return undefined;
  const own = OUTSIDE_V1.test(rest) ? rest : `/v1${rest}`;
  return OWN.test(own) ? { run, path: own } : undefined;
}

/** The path of a request's target (RFC 9112, 3.2), which may also be written as a whole URL; undefined where it is none. */
export function pathOf(target: string | undefined): string | undefined {
  if (target === undefined || target.length > 2_048 || !/^(\/(?!\/)|https?:\/\/)/.test(target)) return undefined;
  return URL.canParse(target, 'http://localhost') ? new URL(target, 'http://localhost').pathname : undefined;
}

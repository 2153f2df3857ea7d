import { RUN_PATH } from '../protocol/messages.ts';

export interface RunRoute {
  /** The run's name in the URL; undefined means the only run served on the port. */
  readonly run: string | undefined;
  /** The path relative to the run. */
  readonly path: string;
}

const ISLANDS = /^\/v1\/runs\/([^/]+)\/island$/;
const COORDINATORS = /^\/v1\/runs\/([^/]+)\/coordinator(\/.+)$/;
/** Paths that a coordinator handles. All others belong to the host. */
const OWN = /^\/(healthz|readyz|metrics|v1\/(status|join-requests|invitations|receipts|plan|lan|data|slices)(\/.*)?)$/;
const OUTSIDE_V1 = /^\/(healthz|readyz|metrics)$/;

/** Resolves the path of an island's WebSocket; undefined if it is not one. */
export function islandRoute(path: string): RunRoute | undefined {
  if (path === RUN_PATH) return { run: undefined, path };
  const run = ISLANDS.exec(path)?.[1];
  return run === undefined ? undefined : { run, path };
}

/** Resolves the path of a coordinator's HTTP route; undefined if it is not one. */
export function coordinatorRoute(path: string): RunRoute | undefined {
  if (OWN.test(path)) return { run: undefined, path };
  const [, run, rest] = COORDINATORS.exec(path) ?? [];
  if (run === undefined || rest === undefined) return undefined;
  const own = OUTSIDE_V1.test(rest) ? rest : `/v1${rest}`;
  return OWN.test(own) ? { run, path: own } : undefined;
}

/** The path of a request target in origin or absolute form (RFC 9112, 3.2); undefined if it is invalid. */
export function pathOf(target: string | undefined): string | undefined {
  if (target === undefined || target.length > 2_048 || !/^(\/(?!\/)|https?:\/\/)/.test(target)) return undefined;
  return URL.canParse(target, 'http://localhost') ? new URL(target, 'http://localhost').pathname : undefined;
}

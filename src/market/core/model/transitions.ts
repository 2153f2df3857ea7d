import type { ExplainedStatus } from '../../../exchange/protocol/status.ts';
import { HelioError } from '../../../util/errors.ts';

/**
 * The lifecycle state of a market object. `closed` is final and carries a reason.
 *
 * The objects and their states follow Akash (deployment, group, order, bid, lease, escrow account).
 */
export type Lifecycle<State extends string, End extends string> =
  | { readonly state: State; readonly sinceS: number }
  | { readonly state: 'closed'; readonly end: End; readonly sinceS: number };

/** The allowed transitions. Every state may also move to `closed`. */
export type Transitions<State extends string> = Readonly<Record<State, readonly State[]>>;

/** For each close reason: its explanation, and a command that helps. */
export type CloseReasons<End extends string> = Readonly<
  Record<End, { readonly said: string; readonly fix: string | null }>
>;

export interface LifecycleSpec<State extends string, End extends string> {
  readonly name: string;
  readonly ways: Transitions<State>;
  readonly ends: CloseReasons<End>;
}

/** @throws HelioError HELIO-7002 if the transition to the new state is not allowed */
export function moved<State extends string, End extends string>(
  kind: LifecycleSpec<State, End>,
  id: string,
  life: Lifecycle<State, End>,
  state: State,
  nowS: number,
): Lifecycle<State, End> {
  if (life.state === state) return life;
  if (life.state === 'closed') throw closedError(kind, id, life);
  if (kind.ways[life.state as State].includes(state)) return { state, sinceS: nowS };
  throw new HelioError(
    'HELIO-7002',
    `The ${kind.name} ${id} is ${life.state}, and cannot become ${state}.`,
    'Nothing was changed.',
  );
}

/** @throws HelioError HELIO-7002 if the object is already closed */
export function closed<State extends string, End extends string>(
  kind: LifecycleSpec<State, End>,
  id: string,
  life: Lifecycle<State, End>,
  end: End,
  nowS: number,
): Lifecycle<State, End> {
  if (life.state === 'closed') throw closedError(kind, id, life);
  return { state: 'closed', end, sinceS: nowS };
}

function closedError<State extends string, End extends string>(
  { name, ends }: LifecycleSpec<State, End>,
  id: string,
  life: Lifecycle<State, End>,
): HelioError {
  const { said, fix } = ends[(life as { readonly end: End }).end];
  return new HelioError(
    'HELIO-7002',
    `The ${name} ${id} is closed: ${said}.`,
    fix === null ? 'Nothing was changed.' : `Try \`${fix}\`.`,
  );
}

/** The display status of an object. `alive` supplies it for states other than `closed`. */
export function lifecycleStatus<State extends string, End extends string>(
  { ends }: LifecycleSpec<State, End>,
  life: Lifecycle<State, End>,
  alive: (state: State) => StatusDetails,
): ExplainedStatus {
  if (life.state !== 'closed') return toStatus(life.state, alive(life.state as State));
  const { end } = life as { readonly end: End };
  const { said, fix } = ends[end];
  return toStatus('closed', { reason: end, next: `It is closed: ${said}.`, fix });
}

export interface StatusDetails {
  readonly reason: string;
  /** The next event; `atS` is its time, if known. */
  readonly next: string;
  readonly atS?: number | null;
  readonly fix?: string | null;
}

const toStatus = (state: string, { reason, next, atS = null, fix = null }: StatusDetails): ExplainedStatus => ({
  state,
  reason,
  next: { what: next, atS },
  fix,
});

export const invalidState = (what: string, remedy: string): HelioError => new HelioError('HELIO-7002', what, remedy);

export const hoursOver = (): HelioError =>
  invalidState('The requested hours are in the past.', 'Request future hours, as Unix times in seconds.');

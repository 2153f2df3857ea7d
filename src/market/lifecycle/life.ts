import type { Standing } from '../../protocol/standing.ts';
import { HelioError } from '../../util/errors.ts';

/**
 * Where something of the market is in its life. What is closed says why, and stays closed.
 *
 * The states and their names are those of Akash (deployment, group, order, bid, lease, escrow account).
 */
export type Life<State extends string, End extends string> =
  | { readonly state: State; readonly sinceS: number }
  | { readonly state: 'closed'; readonly end: End; readonly sinceS: number };

/** Which states follow which; each may also be closed. */
export type Ways<State extends string> = Readonly<Record<State, readonly State[]>>;

/** What an end means to whom it concerns, and the command that helps. */
export type Ends<End extends string> = Readonly<Record<End, { readonly said: string; readonly fix: string | null }>>;

/** The life of one kind of thing. */
export interface Kind<State extends string, End extends string> {
  readonly name: string;
  readonly ways: Ways<State>;
  readonly ends: Ends<End>;
}

/** @throws HelioError HELIO-7002 when this state does not follow from the one it is in */
export function moved<State extends string, End extends string>(
  kind: Kind<State, End>,
  id: string,
  life: Life<State, End>,
  state: State,
  nowS: number,
): Life<State, End> {
  if (life.state === state) return life;
  if (life.state === 'closed') throw over(kind, id, life);
  if (kind.ways[life.state as State].includes(state)) return { state, sinceS: nowS };
  throw new HelioError(
    'HELIO-7002',
    `The ${kind.name} ${id} is ${life.state}, and cannot become ${state}.`,
    'Nothing was changed.',
  );
}

/** @throws HelioError HELIO-7002 when it is closed already */
export function closed<State extends string, End extends string>(
  kind: Kind<State, End>,
  id: string,
  life: Life<State, End>,
  end: End,
  nowS: number,
): Life<State, End> {
  if (life.state === 'closed') throw over(kind, id, life);
  return { state: 'closed', end, sinceS: nowS };
}

function over<State extends string, End extends string>(
  { name, ends }: Kind<State, End>,
  id: string,
  life: Life<State, End>,
): HelioError {
  const { said, fix } = ends[(life as { readonly end: End }).end];
  return new HelioError(
    'HELIO-7002',
    `The ${name} ${id} is closed: ${said}.`,
    fix === null ? 'Nothing was changed.' : `Try \`${fix}\`.`,
  );
}

/** The standing of what is closed; `alive` says that of the rest. */
export function standingOf<State extends string, End extends string>(
  { ends }: Kind<State, End>,
  life: Life<State, End>,
  alive: (state: State) => Told,
): Standing {
  if (life.state !== 'closed') return told(life.state, alive(life.state as State));
  const { end } = life as { readonly end: End };
  const { said, fix } = ends[end];
  return told('closed', { reason: end, next: `It is closed: ${said}.`, fix });
}

/** A standing in fewer words. */
export interface Told {
  readonly reason: string;
  /** What happens next; `atS` where it is known. */
  readonly next: string;
  readonly atS?: number | null;
  readonly fix?: string | null;
}

const told = (state: string, { reason, next, atS = null, fix = null }: Told): Standing => ({
  state,
  reason,
  next: { what: next, atS },
  fix,
});

import type { Look } from './presence.ts';
import type { Peer, SharedRun } from './tables.ts';

/** Runs that a host takes at the same time: each reads its data and its checkpoint. Of a hundred that lost their host, the others take a few each, again and again. */
export const AT_ONCE = 4;
/** A host with more runs than another leaves a run to that one, for so many looks. */
const PATIENCE = 3;

export interface Standpoint {
  /** This host. */
  readonly host: string;
  /** Runs that it has, by the names of their copies. */
  readonly held: ReadonlyMap<string, { readonly term: number }>;
  readonly load: number;
  readonly mostRuns: number;
  /** Runs that it is taking already. */
  readonly taking: number;
  /** How often a run was seen without a host. */
  readonly seen: ReadonlyMap<string, number>;
  /** Runs that this host could not go on with a moment ago. */
  readonly avoided: ReadonlySet<string>;
}

/** Runs that are under way and have no host; also what this one took and has not, as it never heard that it did. */
export function freeRuns(
  { runs, gone }: Look,
  { host, held }: Pick<Standpoint, 'host' | 'held'>,
): readonly SharedRun[] {
  const away = new Set(['', host, ...gone]);
  return runs.filter((run) => away.has(run.host) && !held.has(run.copy));
}

/** Which of them this host takes now. */
export function runsToTake(look: Look, standpoint: Standpoint): readonly SharedRun[] {
  const { load, mostRuns, taking, seen, avoided } = standpoint;
  const room = Math.min(AT_ONCE, mostRuns - load) - taking;
  const isBusier = look.peers.some((peer) => peer.runs < load + taking && peer.runs < peer.mostRuns);
  const free = freeRuns(look, standpoint).filter(({ copy }) => !avoided.has(copy));
  const own = free.filter(({ copy }) => !isBusier || (seen.get(copy) ?? 0) >= PATIENCE);
  return own.slice(0, Math.max(0, room));
}

/** Runs that this host had, and another has taken since. */
export const lostRuns = ({ runs }: Look, { held }: Pick<Standpoint, 'held'>): readonly SharedRun[] =>
  runs.filter((run) => {
    const own = held.get(run.copy);
    // What was read before this host took it says nothing of now.
    return own !== undefined && run.term > own.term;
  });

/** Whether there is another host that takes runs. */
export const isRoomElsewhere = (peers: readonly Peer[]): boolean => peers.some(({ runs, mostRuns }) => runs < mostRuns);

/** Runs that a host whose disk is full leaves to others: here they would go on without logs, and without data for islands that come. */
export const runsToLeave = <T extends Pick<SharedRun, 'hosting'>>(
  held: Iterable<T>,
  peers: readonly Peer[],
  isDiskFull: boolean,
): readonly T[] =>
  isDiskFull && isRoomElsewhere(peers) ? [...held].filter((run) => run.hosting.stage === 'live') : [];

import type { Role, Run, RunCommand } from '../../report/api-schema.ts';

/** Whoever asks, and what he may. */
export interface Visitor {
  readonly role: Role;
  /** Only this run; null for all. */
  readonly run: string | null;
  /** Of an owner. */
  readonly island: string | null;
  readonly name: string;
}

export const maySee = ({ run }: Visitor, asked: string): boolean => run === null || run === asked;

/** An owner steers his own island. */
export function maySteer({ role, island }: Visitor, asked: string): boolean {
  return role === 'operator' || (role === 'owner' && island === asked);
}

/** How good the model is for a site's own people is between that site and the host. */
export const maySeeQuality = maySteer;

/** What is done to a run is for those who operate the host. */
export function mayCommand(visitor: Visitor, command: RunCommand): boolean {
  const isSteering = command.kind === 'mode' || command.kind === 'island';
  return isSteering ? maySteer(visitor, command.island) : visitor.role === 'operator';
}

/** What only operators are told of a run. */
export const forViewers = (run: Run): Run => ({ ...run, joinRequests: [], invitation: null, may: [] });

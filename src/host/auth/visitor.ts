import type { Role } from '../../api-schemas/access.ts';
import type { RunCommand } from '../../api-schemas/commands.ts';
import type { Run } from '../../api-schemas/runs.ts';

export interface Visitor {
  readonly role: Role;
  /** The only run that the visitor can access, or null for all runs. */
  readonly run: string | null;
  /** The island that a user with the owner role controls. Null for other roles. */
  readonly island: string | null;
  readonly name: string;
}

export const maySee = ({ run }: Visitor, target: string): boolean => run === null || run === target;

/** Operators control every island, and an owner controls only their own. */
export function mayControlIsland({ role, island }: Visitor, target: string): boolean {
  return role === 'operator' || (role === 'owner' && island === target);
}

/** A federation site's model quality is visible only to that site's owner and to operators. */
export const maySeeQuality = mayControlIsland;

/** Commands that apply to a whole run need the operator role. */
export function mayCommand(visitor: Visitor, command: RunCommand): boolean {
  const isIslandCommand = command.kind === 'mode' || command.kind === 'island';
  return isIslandCommand ? mayControlIsland(visitor, command.island) : visitor.role === 'operator';
}

/** Removes the fields that only operators may see. */
export const forViewers = (run: Run): Run => ({ ...run, joinRequests: [], invitation: null, may: [] });

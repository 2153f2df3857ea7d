import type { Role } from '../../api/schemas/access.ts';
import type { RunCommand } from '../../api/schemas/commands.ts';
import type { Run } from '../../api/schemas/runs.ts';

export interface Visitor {
  readonly role: Role | 'tenant';
  /** The only run that the visitor can access, or null for all runs. */
  readonly run: string | null;
  /** The island that a user with the owner role controls. Null for other roles. */
  readonly island: string | null;
  readonly name: string;
  readonly displayName?: string | undefined;
  /** The account ID of a visitor with the tenant role. */
  readonly tenant?: string | undefined;
}

/** A job's ID, which is also the name of its run, names its tenant. Any host can check access without a lookup. */
export const jobPrefixOf = (tenant: string): string => `job-${tenant}-`;
export const tenantOfRun = (run: string): string | undefined => /^job-([0-9a-f]{10})-[0-9a-f]{16}$/.exec(run)?.[1];

export const maySee = ({ role, run, tenant }: Visitor, target: string): boolean =>
  role === 'tenant' ? tenant !== undefined && tenantOfRun(target) === tenant : run === null || run === target;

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

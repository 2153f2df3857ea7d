import type { Session } from '../../../src/api/schemas/access.ts';
import { Resource } from './resource.svelte.ts';

/** The current visitor, and what this host offers. `App.svelte` loads it. */
export const session = new Resource<Session>();

/** Whether the visitor has an account on a community server, and so submits jobs instead of starting runs. */
export const isTenant = (): boolean => session.data?.role === 'tenant';

/** Whether the visitor operates this whole community server. */
export const isCommunityOperator = (): boolean =>
  session.data?.community !== undefined && session.data.role === 'operator' && session.data.run === null;

import type { Session } from '../../../src/api-schemas/access.ts';
import { Resource } from './resource.svelte.ts';

/** The current visitor, and what this host offers. `App.svelte` loads it for the pages that are not about one run. */
export const session = new Resource<Session>();

import type { Component } from 'svelte';
import type { IconName } from '../../design/icons.ts';

interface AdminPage {
  /** The path after /admin/. */
  readonly name: string;
  readonly label: string;
  readonly icon: IconName;
  readonly load: () => Promise<{ default: Component }>;
}

/** The operator's pages, in the order of the navigation. The first is the start page. */
export const ADMIN_PAGES: readonly AdminPage[] = [
  { name: 'overview', label: 'Overview', icon: 'house', load: () => import('./Overview.svelte') },
  { name: 'people', label: 'People', icon: 'person', load: () => import('./People.svelte') },
  { name: 'machines', label: 'Machines', icon: 'machine', load: () => import('./Machines.svelte') },
  { name: 'queue', label: 'Queue', icon: 'waiting', load: () => import('./Queue.svelte') },
  { name: 'storage', label: 'Storage', icon: 'disk', load: () => import('./Storage.svelte') },
  { name: 'payouts', label: 'Payouts', icon: 'credits', load: () => import('./Payouts.svelte') },
  { name: 'sign-in', label: 'Sign-in', icon: 'key', load: () => import('./SignIn.svelte') },
];

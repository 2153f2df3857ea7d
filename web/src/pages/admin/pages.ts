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
  { name: 'queue', label: 'Queue', icon: 'waiting', load: () => import('../Jobs.svelte') },
];

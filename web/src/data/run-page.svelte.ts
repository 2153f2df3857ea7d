import type { Run } from '../../../src/api/schemas/runs.ts';
import { isOver } from '../design/states.ts';
import { runPath } from './api.ts';
import { live } from './live.svelte.ts';
import { Resource } from './resource.svelte.ts';
import { simulated } from './simulated.svelte.ts';

/** The polling interval for the curves of an active run. */
const POLL_MS = 5_000;

/** The properties of the current page's run that the header needs. */
export const shownRun = $state({ hasIslandsPage: true });

/**
 * The run that a page shows: fetched once, then updated from the event stream. `tick` changes whenever dependent data
 * should be refetched.
 */
export class RunPage {
  readonly resource = new Resource<Run>();
  readonly #name: () => string;
  readonly run = $derived.by(() => {
    const streamed = live.run;
    const own = this.resource.data;
    if (streamed === undefined || streamed.run !== (own?.run ?? this.#name())) return own;
    // Broadcast updates omit the invitation. No commands are available while the host is unreachable.
    return { ...streamed, invitation: own?.invitation ?? null, may: live.connected ? streamed.may : [] };
  });
  readonly over = $derived(this.run !== undefined && isOver(this.run.state));
  readonly tick = $derived(
    `${this.run === undefined || this.over ? 'once' : Math.floor(live.nowMs / POLL_MS)} ${this.run?.endedAtS != null} ${live.reconnects}`,
  );
  readonly #state = $derived.by(() => (live.run?.run === this.#name() ? live.run.state : null));

  constructor(name: () => string) {
    this.#name = name;
    simulated.follow(() => (this.run === undefined ? [] : [this.run]));
    $effect(() => {
      if (this.run !== undefined) shownRun.hasIslandsPage = !(this.over && this.run.isSingleMachine);
    });
    $effect(() => {
      // Refetch when the state changes, since the allowed commands depend on it, and after a reconnection.
      void [live.reconnects, live.refused, this.#state];
      this.refresh();
    });
  }

  refresh(): void {
    this.resource.load(runPath(this.#name()));
  }
}

/** A resource that is refetched on every tick of the page. */
export function polled<T>(page: RunPage, path: () => string): Resource<T> {
  const resource = new Resource<T>();
  $effect(() => {
    void page.tick;
    resource.load(path());
  });
  return resource;
}

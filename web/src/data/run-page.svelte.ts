import type { Run } from '../../../src/report/api/runs.ts';
import { isOver } from '../design/states.ts';
import { runPath } from './api.ts';
import { live } from './live.svelte.ts';
import { Resource } from './resource.svelte.ts';
import { simulated } from './simulated.svelte.ts';

/** While a run is alive its curves are asked for this often. */
const EVERY_MS = 5_000;

/** The run that a page is about: asked once, then told by the host. `tick` changes when what is derived from it should be asked anew. */
export class RunPage {
  readonly asked = new Resource<Run>();
  readonly #name: () => string;
  readonly run = $derived.by(() => {
    const told = live.run;
    const own = this.asked.data;
    if (told === undefined || told.run !== (own?.run ?? this.#name())) return own;
    // What is told to everybody lacks the invitation. While its host is away nothing can be done with a run.
    return { ...told, invitation: own?.invitation ?? null, may: live.connected ? told.may : [] };
  });
  readonly over = $derived(this.run !== undefined && isOver(this.run.state));
  readonly tick = $derived(
    `${this.run === undefined || this.over ? 'once' : Math.floor(live.nowMs / EVERY_MS)} ${live.returns}`,
  );
  readonly #state = $derived.by(() => (live.run?.run === this.#name() ? live.run.state : null));

  constructor(name: () => string) {
    this.#name = name;
    simulated.follow(() => (this.run === undefined ? [] : [this.run]));
    $effect(() => {
      // Another state allows other commands; after a silence everything may have changed.
      void [live.returns, live.refused, this.#state];
      this.again();
    });
  }

  again(): void {
    this.asked.load(runPath(this.#name()));
  }
}

/** An answer that grows with the run: asked again with every tick. */
export function following<T>(page: RunPage, path: () => string): Resource<T> {
  const resource = new Resource<T>();
  $effect(() => {
    void page.tick;
    resource.load(path());
  });
  return resource;
}

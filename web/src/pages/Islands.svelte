<script lang="ts">
  import type { Places } from '../../../src/api/schemas/islands.ts';
  import WorldMap from '../charts/WorldMap.svelte';
  import { integer } from '../charts/curves.ts';
  import { runPath } from '../data/api.ts';
  import { polled, RunPage } from '../data/run-page.svelte.ts';
  import Command from '../design/Command.svelte';
  import Headline from '../design/Headline.svelte';
  import ErrorAlert from '../design/ErrorAlert.svelte';
  import { stateLabel } from '../../../src/coordinator/report/state-text.ts';
  import List from './islands/List.svelte';
  import Replay from './islands/Replay.svelte';
  import LocalhostNotice from './run/LocalhostNotice.svelte';
  import Requests from './run/Requests.svelte';

  const { run: name }: { run: string } = $props();
  const page = new RunPage(() => name);
  const run = $derived(page.run);
  const places = polled<Places>(page, () => runPath(name, 'places'));

  const sentence = $derived.by(() => {
    if (run === undefined) return '';
    const { training, away, joining, gone } = run.islands;
    const all = training + away + joining + gone;
    if (all === 0) return page.over ? 'No island took part.' : 'No island has joined yet.';
    if (page.over) return `${integer(all)} ${all === 1 ? 'island' : 'islands'} trained this model.`;
    const rest = [
      [joining, 'joining'],
      [away, stateLabel('away')],
      [gone, stateLabel('gone')],
    ].flatMap(([number, word]) => (number === 0 ? [] : [`${integer(number as number)} ${word}`]));
    return `${integer(training)} of ${integer(all)} islands training${rest.length === 0 ? '' : `; ${rest.join(', ')}`}.`;
  });
  const none = $derived(run !== undefined && Object.values(run.islands).every((number) => number === 0));
</script>

{#if run === undefined}
  {#if page.resource.problem !== undefined}<ErrorAlert main problem={page.resource.problem} />{/if}
{:else}
  <Headline text={sentence} />
  <Requests {run} changed={() => page.refresh()} />
  {#if none && !page.over}
    <p>An island is a machine that trains a part of the run: this one, a server, or a browser.</p>
    {#if run.invitation !== null}<Command text="heliotrope join '{run.invitation}'" /><LocalhostNotice {run} />{:else}<Command text="heliotrope invite {run.run}" />{/if}
  {:else if !none}
    {#if places.data !== undefined && places.data.island.length > 0}{#if page.over}<Replay places={places.data} run={name} />{:else}<WorldMap places={places.data} run={name} over={false} />{/if}{/if}
    <List run={name} {page} />
    {#if places.data !== undefined && places.data.island.length === 0}
      <p class="muted">A map appears here when islands share their location. Owners opt in with <code>location.onMap</code> in the site file.</p>
    {/if}
  {/if}
{/if}

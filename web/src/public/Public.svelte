<script lang="ts">
  import { simulated } from '../data/simulated.svelte.ts';
  import Logo from '../design/Logo.svelte';
  import SimulatedBanner from '../design/SimulatedBanner.svelte';
  import State from '../design/State.svelte';
  import Contributors from './Contributors.svelte';
  import { FollowedRun } from './followed.svelte.ts';
  import Loss from './Loss.svelte';
  import Progress from './Progress.svelte';
  import TakePart from './TakePart.svelte';

  /** A run's public page. It asks only for the public view, and shows users' text as text. */
  const followed = new FollowedRun(location.pathname.split('/')[2] ?? '');
  const { view, problem } = $derived(followed);
  simulated.follow(() => (view === null ? [] : [{ run: view.name, simulation: view.simulation }]));
</script>

<svelte:head><title>{view?.name ?? 'Open training run'} · Heliotrope</title></svelte:head>

<header><Logo /><b>Heliotrope</b><span class="muted">Open training run</span></header>
<main>
  {#if view !== null}
    <SimulatedBanner />
    <div class="head">
      {#if problem === null}<State state={view.state} />{:else}<p role="status" class="small muted">The host does not answer. These are the last figures that it sent.</p>{/if}
      <h1>{view.name}</h1>
      {#if view.goal !== null}<p class="goal" dir="auto">{view.goal}</p>{/if}
    </div>
    <Progress {view} />
    <Loss {view} />
    {#if view.sample !== undefined}<section><h2>A sample of the model's text</h2><p class="goal" dir="auto">{view.sample}</p></section>{/if}
    <section class="columns"><Contributors {view} /><TakePart {view} /></section>
  {:else if problem === 'missing'}
    <h1>No run of this name has a public page.</h1>
  {:else}
    <h1>{problem === null ? 'Loading…' : 'The host does not answer. This page keeps trying.'}</h1>
  {/if}
</main>

<style>
  header,
  main {
    max-width: 68rem;
    margin: 0 auto;
    padding: var(--s4) clamp(var(--s4), 4vw, var(--s6));
  }
  main {
    padding-bottom: var(--s7);
  }
  header {
    display: flex;
    align-items: center;
    gap: var(--s2);
  }
  b {
    font-weight: 600;
  }
  .head {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s2);
  }
  .goal {
    max-width: 44rem;
    font-size: var(--lead);
    white-space: pre-line;
  }
  .columns {
    display: grid;
    grid-template-columns: minmax(0, 3fr) minmax(0, 2fr);
    gap: var(--s7);
  }
  @media (max-width: 56rem) {
    .columns {
      grid-template-columns: minmax(0, 1fr);
      gap: var(--s6);
    }
  }
</style>

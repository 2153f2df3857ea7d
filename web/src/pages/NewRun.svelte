<script lang="ts">
  import { untrack } from 'svelte';
  import { live } from '../data/live.svelte.ts';
  import { router } from '../data/router.svelte.ts';
  import ErrorAlert from '../design/ErrorAlert.svelte';
  import BudgetStep from './new-run/BudgetStep.svelte';
  import DataStep from './new-run/DataStep.svelte';
  import { NewRunForm } from './new-run/form.svelte.ts';
  import IslandsStep from './new-run/IslandsStep.svelte';
  import ModelStep from './new-run/ModelStep.svelte';
  import PreviewStep from './new-run/PreviewStep.svelte';
  import RunFileStep from './new-run/RunFileStep.svelte';
  import SettingsStep from './new-run/SettingsStep.svelte';
  import Summary from './new-run/Summary.svelte';

  /** Starts a run or submits a job: data, model, preview, settings and islands, beside a summary with the estimate. */
  const form = new NewRunForm();
  const STEPS = [
    { title: 'Data', Step: DataStep, isDrafted: true },
    { title: 'Model', Step: ModelStep, isDrafted: true },
    { title: 'Preview', Step: PreviewStep, isDrafted: true },
    { title: 'Settings', Step: SettingsStep, isDrafted: true },
    form.isTenant ? { title: 'Limits', Step: BudgetStep, isDrafted: false } : { title: 'Islands', Step: IslandsStep, isDrafted: false },
    { title: 'Run file', Step: RunFileStep, isDrafted: false },
  ];
  /** The pause in typing after which the data are read again. */
  const DEBOUNCE_MS = 400;
  let summaryPx = $state(0);

  // The market page links here with the order that its visitor priced.
  if (router.query.get('on') === 'market') {
    Object.assign(form.entries, { on: 'market', islands: Number(router.query.get('islands')) || null });
    router.set({ on: null, islands: null });
  }

  $effect(() => {
    void live.reconnects;
    untrack(() => form.load());
  });
  $effect(() => form.save());
  $effect(() => {
    void form.key;
    void live.reconnects;
    const stale = new AbortController();
    const timer = setTimeout(() => form.read(stale.signal), DEBOUNCE_MS);
    return () => {
      clearTimeout(timer);
      stale.abort();
    };
  });
</script>

{#if form.stored.data === undefined}
  {#if form.stored.problem !== undefined}
    {const problem = $derived(form.stored.problem)}
    <ErrorAlert main problem={problem.status === 409 ? { ...problem, title: problem.detail } : problem} />
  {/if}
{:else}
  <h1>New {form.isTenant ? 'job' : 'run'}</h1>
  <div class="layout">
    <div class="steps">
      {#each STEPS as { title, Step, isDrafted }, i (title)}
        <section aria-labelledby="step-{i}">
          <h2 id="step-{i}"><span class="step" aria-hidden="true">{i + 1}</span>{title}</h2>
          <fieldset disabled={isDrafted && form.entries.edited !== null}><Step {form} /></fieldset>
        </section>
      {/each}
    </div>
    <div class="side" bind:offsetHeight={summaryPx} style:--height="{summaryPx}px"><Summary {form} /></div>
  </div>
{/if}

<style>
  .layout {
    display: grid;
    grid-template-columns: minmax(0, 1fr) 21rem;
    align-items: start;
    gap: var(--s6) var(--s7);
    margin-top: var(--s5);
  }
  .side {
    position: sticky;
    /* A summary that is taller than the window sticks by its lower edge, where the start button is. */
    top: min(5rem, 100vh - var(--height) - var(--s4));
  }
  section + section {
    margin-top: var(--s6);
  }
  h2 {
    display: flex;
    align-items: center;
    gap: var(--s3);
    margin-bottom: var(--s3);
  }
  .step {
    display: grid;
    width: 1.75rem;
    height: 1.75rem;
    border-radius: 50%;
    background: color-mix(in srgb, var(--training) 12%, var(--page));
    color: var(--training);
    font-size: var(--small);
    place-items: center;
  }
  fieldset {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s3);
    min-width: 0;
    margin: 0 0 0 2.5rem;
    padding: 0;
    border: 0;
  }
  @media (max-width: 62rem) {
    .layout {
      grid-template-columns: minmax(0, 1fr);
    }
    .side {
      position: static;
    }
    fieldset {
      margin-left: 0;
    }
  }
</style>

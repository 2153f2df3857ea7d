<script lang="ts">
  import { tick } from 'svelte';
  import type { SetupResponse, SiteForm } from '../../../../src/energy/provider-page/site-form.ts';
  import { INTRODUCTION } from '../../../../src/energy/provider/setup/introduction.ts';
  import { get, type Problem, send } from '../../data/api.ts';
  import Forecast from '../Forecast.svelte';
  import GridShare from '../GridShare.svelte';
  import { home, problemOf } from '../home.svelte.ts';
  import Refusal from '../Refusal.svelte';
  import StartAtBoot from '../StartAtBoot.svelte';
  import Work from '../Work.svelte';
  import { readDraft, saveDraft } from './draft.ts';
  import Equipment from './Equipment.svelte';
  import Machine from './Machine.svelte';
  import Meters from './Meters.svelte';
  import Place from './Place.svelte';
  import Rules from './Rules.svelte';

  /** The setup of a new home, step by step, which ends with its forecast. For an existing home, its settings. */
  const { done }: { done: () => void } = $props();
  const STEPS = [
    { name: 'Location', title: 'Where is your home?', about: 'The location sets the path of the sun for your forecast, and your grid.', Fields: Place },
    { name: 'Solar', title: 'Panels and battery', about: 'Your installer’s documents or your inverter’s app list these values.', Fields: Equipment },
    { name: 'Meter', title: 'Connect a meter', about: 'With a meter, training follows your real surplus. Without one, it follows an estimate, and takes much more from the grid.', Fields: Meters },
    { name: 'Machine', title: 'This machine', about: 'Your own programs come first, and you can pause training at any time.', Fields: Machine },
    { name: 'Rules', title: 'Quiet hours and price', about: 'These rules apply whether the machine trains on solar or on grid power.', Fields: Rules },
  ] as const;

  let loaded = $state.raw<SetupResponse>();
  let form = $state<SiteForm>();
  let step = $state(0);
  let isSaving = $state(false);
  let isComplete = $state(false);
  let problem = $state<Problem>();
  let element = $state<HTMLFormElement>();
  let heading = $state<HTMLElement>();
  const isNew = $derived(loaded?.form === null);
  const { title, about, Fields } = $derived(STEPS[step]!);
  const isLast = $derived(step === STEPS.length - 1);

  get<SetupResponse>('/v1/home/setup').then(
    (response) => {
      loaded = response;
      const draft = response.form === null ? readDraft() : null;
      if (response.form !== null || draft !== null) step = stepOf(history.state);
      form = response.form ?? draft ?? {
        name: '',
        machine: response.defaultMachine,
        location: { latitudeDeg: Number.NaN, longitudeDeg: Number.NaN, timeZone: Intl.DateTimeFormat().resolvedOptions().timeZone },
        arrays: [{ index: 0, peakW: Number.NaN, tiltDeg: 30, azimuthDeg: 180 }],
        battery: null,
        meters: [],
        quietHours: [],
        trainW: 200,
        idleOnly: false,
        pricePerHour: response.defaultPricePerHour,
        tariff: null,
        mqtt: null,
      };
    },
    (error) => (problem = problemOf(error)),
  );

  $effect(() => {
    if (isNew) saveDraft(isComplete ? undefined : form);
  });

  function stepOf(state: { step?: number } | null): number {
    return STEPS[state?.step ?? 0] === undefined ? 0 : (state?.step ?? 0);
  }

  async function focusHeading() {
    await tick();
    scrollTo(0, 0);
    heading?.focus({ preventScroll: true });
  }

  function go(next: number) {
    // A new home's later steps are checked again on the way forward.
    if (!(isNew && next < step) && !element!.reportValidity()) return;
    step = next;
    history.pushState({ view: 'setup', step }, '');
    void focusHeading();
  }

  async function submit(event: SubmitEvent) {
    event.preventDefault();
    if (isNew && !isLast) return go(step + 1);
    isSaving = true;
    try {
      await send('/v1/home/setup', { form, revision: loaded!.revision });
      await home.refresh();
      if (!isNew) return done();
      isComplete = true;
      void focusHeading();
    } catch (error) {
      problem = problemOf(error);
    } finally {
      isSaving = false;
    }
  }
</script>

<svelte:window onpopstate={({ state }) => (step = stepOf(state))} />

<div class="setup">
  {#if isComplete && home.response?.overview}
    <h1 tabindex="-1" bind:this={heading}>Your home is set up</h1>
    <div class="card"><StartAtBoot /></div>
    <Work overview={home.response.overview} onJoined={done} />
    <Forecast overview={home.response.overview} />
    <div class="card"><GridShare share={home.response.overview.gridShare} /></div>
    <div class="spread">
      <span class="muted small path">Saved in {loaded?.siteFile}</span>
      <button type="button" class="button" onclick={done}>Join later</button>
    </div>
  {:else if form !== undefined}
    {#if isNew && step === 0}<p class="card">{INTRODUCTION} You paste it after these five steps.</p>{/if}
    <nav aria-label="Steps">
      {#each STEPS as { name }, i (name)}
        <button type="button" class={{ passed: isNew && i < step }} aria-current={i === step ? 'step' : undefined} disabled={isNew && i > step + 1} onclick={() => go(i)}>{name}</button>
      {/each}
    </nav>
    <form class="card" onsubmit={submit} bind:this={element}>
      <div>
        <h1 tabindex="-1" bind:this={heading}>{title}</h1>
        <p class="muted about">{about}</p>
      </div>
      <Fields bind:form {isNew} />
      <Refusal {problem} />
      <div class="actions end">
        {#if !isNew}
          <button type="button" class="button" onclick={done}>Cancel</button>
        {:else if step > 0}
          <button type="button" class="button" onclick={() => go(step - 1)}>Back</button>
        {/if}
        <button class="button primary" disabled={isSaving}>{isNew && !isLast ? 'Continue' : 'Save'}</button>
      </div>
    </form>
  {:else}
    <Refusal {problem} />
  {/if}
</div>

<style>
  .setup {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    justify-self: center;
    gap: var(--s4);
    width: min(100%, 42rem);
  }
  h1 {
    outline: none;
  }
  .about {
    margin-top: var(--s2);
  }
  .path {
    overflow-wrap: anywhere;
  }
  form {
    gap: var(--s5);
  }
  nav {
    display: flex;
    gap: var(--s2);
  }
  nav button {
    flex: 1;
    padding: var(--s2) 0;
    border: 0;
    background: linear-gradient(var(--bar, var(--line)) 0 0) top / 100% 4px no-repeat;
    color: var(--muted);
    font-weight: 500;
    text-align: left;
    cursor: pointer;
  }
  nav button:disabled {
    cursor: default;
  }
  nav .passed,
  nav [aria-current] {
    --bar: var(--training);
  }
  nav button[aria-current] {
    color: var(--ink);
  }
  .end {
    padding-top: var(--s4);
    border-top: 1px solid var(--line);
  }
  .end .primary {
    margin-left: auto;
    padding-inline: var(--s5);
  }
</style>

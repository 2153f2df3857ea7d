<script lang="ts">
  import { quotedVerification, verificationText } from '../../../../src/api/schemas/quote-text.ts';
  import type { EstimateLine } from '../../../../src/host/new-run/schema.ts';
  import { MICRO } from '../../../../src/market/core/ledger/money.ts';
  import { bytes, compact, count, duration, gramsCO2e, integer, watthours } from '../../../../src/util/format.ts';
  import type { Problem } from '../../data/api.ts';
  import { router } from '../../data/router.svelte.ts';
  import Icon from '../../design/Icon.svelte';
  import Message from '../../design/Message.svelte';
  import { estimateLines, problemIn, problemOf } from './client.ts';
  import FieldError from './FieldError.svelte';
  import type { NewRunForm } from './form.svelte.ts';
  import Quote from './Quote.svelte';

  /** A summary of the new run, its measured estimate, and the start button. */
  const { form }: { form: NewRunForm } = $props();
  const { preview, entries } = $derived(form);
  let estimate = $state.raw<EstimateLine & { kind: 'estimate' }>();
  let measuring = $state.raw<AbortController>();
  let stage = $state('');
  let problem = $state.raw<Problem>();
  let isStarting = $state(false);

  const unit = $derived(form.isLanguage ? 'tokens' : 'examples');
  const FIELDS = { data: 'Data', model: 'Model', settings: 'Settings', file: 'Run file' } as const;
  const isPaid = $derived(form.isTenant ? form.tenant.data?.isFree === false : entries.on === 'market');
  const isUnverified = $derived(isPaid && (form.isTenant ? form.quote?.verification?.isVerified === false : preview?.whyUnverified != null));
  const missing = $derived.by(() => {
    if (entries.data === null) return 'Upload or pick data first.';
    if (form.isReading) return 'Reading the data and the model…';
    if (form.failure !== undefined) return `Fix the error under ${FIELDS[form.failure.field]}.`;
    if (isUnverified && entries.edited === null && !entries.allowUnverified) return 'Decide whether to pay for unchecked work.';
    if (form.isTenant) return missingForJob();
    if (entries.on !== 'market') return undefined;
    if (!form.account.data) return 'This host has no market to rent from.';
    if (Number.isNaN(entries.budget)) return 'Correct the budget.';
    return (entries.budget ?? 0) > 0 ? undefined : 'Enter a budget.';
  });
  function missingForJob(): string | undefined {
    const availableMicro = form.tenant.data?.availableMicro ?? null;
    if (Number.isNaN(entries.days)) return 'Correct the deadline.';
    if (availableMicro === null) return undefined;
    if (Number.isNaN(form.budget)) return 'Correct the budget.';
    if (form.budget === null) return 'Enter a budget.';
    return Math.round(form.budget * MICRO) > availableMicro ? 'The budget exceeds your credits. Lower it, or ask the operator for more.' : undefined;
  }
  const rows = $derived.by((): readonly (readonly [string, string])[] => {
    if (preview === undefined || form.failure !== undefined) return ['Parameters', 'Training', 'Epochs'].map((name) => [name, '–']);
    const { parameters, trainedParameters, targets, settings, order } = preview;
    const islands = `${order.islands > settings.islands ? 'up to ' : ''}${count(order.islands, form.isTenant ? 'machine' : 'island')}`;
    return [
      ['Parameters', compact(parameters)],
      ...(trainedParameters < parameters ? [['Trainable', compact(trainedParameters)] as const] : []),
      ['Training', `${count(form.totalSteps!, 'step')} on ${islands}`],
      [`Trained ${unit}`, compact(targets)],
      ['Epochs', form.epochs!.toLocaleString('en-US', { maximumSignificantDigits: 2 })],
    ];
  });

  // An estimate belongs to one run file.
  $effect(() => {
    void form.key;
    estimate = undefined;
    problem = undefined;
    return () => measuring?.abort();
  });

  async function measure() {
    const own = new AbortController();
    [measuring, stage, problem] = [own, 'starting', undefined];
    try {
      for await (const line of estimateLines(form.submission, own.signal)) {
        if (line.kind === 'stage') stage = line.stage;
        else if (line.kind === 'error') problem = problemOf(line.what, line.remedy);
        else estimate = line;
      }
      if (!own.signal.aborted && estimate === undefined) problem ??= problemOf('The estimate was interrupted.', 'Try again.');
    } catch (error) {
      if (!own.signal.aborted) problem = problemIn(error);
    }
    if (measuring === own) measuring = undefined;
  }

  async function start() {
    measuring?.abort();
    [isStarting, problem] = [true, undefined];
    try {
      router.go(await form.start());
    } catch (error) {
      problem = problemIn(error);
    }
    isStarting = false;
  }
</script>

<section aria-labelledby="summary">
  <h2 id="summary">Summary</h2>
  <dl>
    {#if form.isTenant && entries.data !== null}<div><dt>Name</dt><dd>{form.jobName}</dd></div>{/if}
    {#if entries.data !== null && entries.edited === null}<div><dt>Data</dt><dd>{entries.data.name}</dd></div>{/if}
    {#each rows as [name, value] (name)}<div><dt>{name}</dt><dd>{value}</dd></div>{/each}
  </dl>
  <div class="estimate" aria-live="polite">
    {#if form.isTenant}
      <Quote {form} />
    {:else if estimate !== undefined}
      <dl>
        <div><dt>Time</dt><dd class="time">about {duration(estimate.timeS)}</dd></div>
        <div><dt>Speed per island</dt><dd>{integer(estimate.tokensPerS)} {unit}/s</dd></div>
        <div><dt>Memory per island</dt><dd>{bytes(estimate.memoryPerIslandBytes)}</dd></div>
        <div><dt>Traffic per island</dt><dd>{bytes(estimate.bytesPerIsland + estimate.bytesToBegin)}</dd></div>
        <div><dt>Disk</dt><dd>{bytes(estimate.diskBytes)}</dd></div>
        <div title={estimate.energyMethod}><dt>Energy</dt><dd>{watthours(estimate.energyWh)} · {gramsCO2e(estimate.gCO2e)}</dd></div>
      </dl>
      <p class="small muted">Projected from a few steps on this machine{entries.on === 'local' ? '' : '; other islands will differ'}. Energy is modelled.</p>
      {#each estimate.warnings.filter((warning) => !preview?.notices.includes(warning)) as warning, i (i)}
        <p class="warning small"><Icon name="attention" /><span>{warning}</span></p>
      {/each}
    {:else if measuring !== undefined}
      <progress aria-label="Trial run"></progress>
      <p class="stage small"><span class="muted">Trial run: {stage}</span><button type="button" class="quiet" onclick={() => measuring?.abort()}>Cancel</button></p>
    {:else}
      <button type="button" class="button" disabled={!form.isReady || isStarting} onclick={measure}><Icon name="holding" />Estimate time and energy</button>
      <p class="small muted">Times a few steps on this machine. A base model takes minutes.</p>
    {/if}
  </div>
  {#if !form.isTenant && entries.on === 'market' && form.failure === undefined && preview?.whyUnverified !== undefined}
    <p class="small"><Message text={verificationText(quotedVerification(preview.whyUnverified))} /></p>
  {/if}
  {#if (isUnverified || entries.allowUnverified) && entries.edited === null}
    <label class="check small"><input type="checkbox" bind:checked={form.entries.allowUnverified} />Pay for work that is not checked</label>
  {/if}
  <FieldError {problem} />
  <button type="button" class={['button start', { primary: missing === undefined && !isStarting }]} disabled={missing !== undefined || isStarting} onclick={start}>
    <Icon name="play" />{form.isTenant ? (isStarting ? 'Submitting…' : 'Submit job') : isStarting ? 'Starting…' : 'Start run'}
  </button>
  <p class="small muted missing" role="status">{missing ?? ''}</p>
</section>

<style>
  section {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s3);
    padding: var(--s5);
    border: 1px solid var(--line);
    border-radius: calc(2 * var(--radius));
    background: var(--raised);
  }
  section :global(dl div) {
    display: flex;
    align-items: baseline;
    justify-content: space-between;
    gap: var(--s3);
    padding: 0.15rem 0;
  }
  section :global(dt) {
    color: var(--muted);
  }
  section :global(dd) {
    font-weight: 500;
    text-align: right;
    overflow-wrap: anywhere;
  }
  .time {
    font-size: var(--title);
    font-weight: 600;
  }
  .estimate {
    display: grid;
    gap: var(--s2);
    padding-top: var(--s4);
    border-top: 1px solid var(--line);
  }
  .button {
    justify-content: center;
  }
  .start {
    min-height: 2.75rem;
    margin-top: var(--s1);
    font-size: var(--lead);
  }
  progress {
    width: 100%;
    accent-color: var(--training);
  }
  .stage,
  .warning {
    display: flex;
    gap: var(--s2);
  }
  .stage {
    align-items: center;
    justify-content: space-between;
  }
  .warning :global(svg) {
    margin-top: 0.1rem;
    color: var(--muted);
  }
  .missing {
    text-align: center;
  }
  .missing:empty {
    margin-top: calc(-1 * var(--s3));
  }
</style>

<script lang="ts">
  import { setShownStep } from '../data/shown-step.ts';
  import { jobProgressOf, jobStepsOf, progressFraction, stepScaleOf } from '../../../src/api/schemas/progress.ts';
  import { shownEmissions } from '../../../src/energy/accounting/emissions.ts';
  import type { HostedJob } from '../../../src/api/schemas/community.ts';
  import type { Inference } from '../../../src/api/schemas/inference.ts';
  import { epochsFigure } from '../../../src/api/schemas/work-text.ts';
  import { isEndless } from '../../../src/exchange/protocol/run-file/endless.ts';
  import { gramsCO2e, integer, watthours } from '../charts/curves.ts';
  import { runPath } from '../data/api.ts';
  import { poll, Resource } from '../data/resource.svelte.ts';
  import { dateOf, utcOf } from '../data/text.ts';
  import EmissionsDetails from '../design/EmissionsDetails.svelte';
  import ErrorAlert from '../design/ErrorAlert.svelte';
  import Figures from '../design/Figures.svelte';
  import Fix from '../design/Fix.svelte';
  import Headline from '../design/Headline.svelte';
  import Message from '../design/Message.svelte';
  import Actions from './job/Actions.svelte';
  import DataHolders from './job/DataHolders.svelte';
  import Log from './job/Log.svelte';
  import Results from './job/Results.svelte';
  import Settings from './job/Settings.svelte';
  import { finishFigure, HEADLINES, jobPath, reasonOf } from './job/text.ts';
  import Work from './job/Work.svelte';
  import { credits } from './market/prices.ts';
  import Downloads from './run/Downloads.svelte';
  import TryIt from './run/try/TryIt.svelte';

  /** A job on a community server: why it is in its state, what it has cost, its model and its log. */
  const { run: id }: { run: string } = $props();
  const resource = new Resource<HostedJob>();
  const inference = new Resource<Inference>();
  const job = $derived(resource.data);
  setShownStep((step) => (job === undefined ? step : stepScaleOf(jobStepsOf(job))(step)));
  const emissions = $derived(job && shownEmissions(job));
  const model = $derived(job?.hasModel && job.endedAtS !== null ? inference.data : undefined);
  /** The end of the job to which `inference` belongs. A job that trains longer ends again. */
  let modelOfS: number | null = null;

  async function refresh() {
    await resource.load(jobPath(id));
    if (!job?.hasModel || job.endedAtS === modelOfS) return;
    const { endedAtS } = job;
    await inference.load(runPath(id, 'inference'));
    if (inference.problem === undefined) modelOfS = endedAtS;
  }
  poll(refresh);

  const figures = $derived.by(() => {
    if (job === undefined) return [];
    const { work, budgetMicro, spentMicro, energyWh } = job;
    const { steps, totalSteps } = jobProgressOf(job);
    return [
      finishFigure(job),
      { name: 'Steps', value: integer(steps), note: totalSteps ? `of ${integer(totalSteps)}` : undefined },
      ...(work?.epochs == null ? [] : [{ name: work.isEpochEstimated ? 'Epochs, estimated' : 'Epochs', value: epochsFigure(work.epochs), note: work.plannedEpochs === null ? undefined : `of ${epochsFigure(work.plannedEpochs)}` }]),
      ...(budgetMicro === null ? [] : [{ name: 'Credits spent', value: credits(spentMicro), note: `of ${credits(budgetMicro)}` }]),
      { name: 'Energy', value: energyWh === null ? '–' : watthours(energyWh), quality: job.energyQuality },
      { name: 'Emissions', value: emissions === undefined ? '–' : gramsCO2e(emissions.gCO2e), note: emissions?.method },
    ];
  });
</script>

{#if resource.problem !== undefined}<ErrorAlert main={job === undefined} problem={resource.problem} />{/if}
{#if job !== undefined}
  {const reason = $derived(reasonOf(job))}
  <div class="head">
    <div class="line">
      <time class="muted small" title={utcOf(job.createdAtS)}>submitted {dateOf(job.createdAtS)}</time>
      {#if job.base !== null}<span class="muted small">from {job.base}</span>{/if}
    </div>
    <Headline text="{job.name} {HEADLINES[job.state]}." />
    {#if job.error !== null}
      <p role="alert"><b><Message text={job.error.what} /></b> <Message text={job.error.remedy} /></p>
    {:else if reason !== ''}
      <p class="reason"><Message text={reason} /></p>
    {/if}
    {#if job.comparison}<p>{job.comparison.text}</p>{/if}
    {#if job.endedAtS === null}
      {#if job.steps > 0 && !isEndless(job.steps)}<progress aria-label="Steps" value={progressFraction(jobProgressOf(job))}></progress>{/if}
      <p class="muted small">
        Deadline: <time title={utcOf(job.deadlineS)}>{dateOf(job.deadlineS)}</time>. You can close this page.
      </p>
    {/if}
    <!-- The buttons below replace the commands that do the same. -->
    {#if job.status.fix !== null && job.error === null && !job.status.fix.startsWith('heliotrope ')}<Fix text={job.status.fix} />{/if}
    {#if model !== undefined && model.formats.length > 0}<Downloads run={id} title={job.name} formats={model.formats} />{/if}
    <div class="buttons">
      {#if job.startedAtS !== null}<a class="button" href="/runs/{encodeURIComponent(id)}">Technical details</a>{/if}
      {#if job.sweep !== undefined}<a class="button" href="/sweeps/{encodeURIComponent(job.sweep)}">Compare the trials</a>{/if}
      <Actions {job} changed={refresh} />
    </div>
  </div>
  <Figures {figures} />
  {#if emissions !== undefined}<EmissionsDetails method={emissions.method} locationBasedG={job.gCO2e} />{/if}
  {#if job.startedAtS !== null}<Results {job} />{/if}
  {#if model?.input}<TryIt run={id} startedAtS={job.startedAtS} input={model.input} trained={model.trained} />{/if}
  {#if job.work !== undefined && job.work.steps > 0}<Work work={job.work} />{/if}
  <DataHolders {id} />
  <Settings {job} />
  <Log {id} />
{/if}

<style>
  .head {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    justify-items: start;
    gap: var(--s3);
  }
  .line,
  .buttons {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: var(--s2);
    overflow-wrap: anywhere;
  }
  .line {
    gap: var(--s1) var(--s4);
  }
  .reason {
    max-width: 46rem;
    font-size: var(--lead);
  }
  progress {
    width: 100%;
    accent-color: var(--training);
  }
</style>

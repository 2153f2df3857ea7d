<script lang="ts">
  import { setShownStep } from '../data/shown-step.ts';
  import { lossFigure } from '../../../src/util/format.ts';
  import { progressIn, stepScaleOf } from '../../../src/api/schemas/progress.ts';
  import { emissionsOf } from '../../../src/energy/accounting/emissions.ts';
  import { qualityOfTotal } from '../../../src/energy/figure.ts';
  import type { Checkpoint, Curve, Timeline as Spans } from '../../../src/api/schemas/history.ts';
  import type { Inference } from '../../../src/api/schemas/inference.ts';
  import type { Site } from '../../../src/api/schemas/islands.ts';
  import type { Rental, RunVerification } from '../../../src/market/server/schema.ts';
  import { compact, inMergedSteps, duration, gramsCO2e, integer, UNITS, watthours } from '../charts/curves.ts';
  import Timeline from '../charts/Timeline.svelte';
  import { queryOf, runPath } from '../data/api.ts';
  import { live } from '../data/live.svelte.ts';
  import { polled, RunPage } from '../data/run-page.svelte.ts';
  import Figures from '../design/Figures.svelte';
  import ErrorAlert from '../design/ErrorAlert.svelte';
  import Agreement from './run/Agreement.svelte';
  import Checkpoints from './run/Checkpoints.svelte';
  import Head from './run/Head.svelte';
  import LossChart from './run/LossChart.svelte';
  import Outcome from './run/Outcome.svelte';
  import Throughput from './run/Throughput.svelte';
  import RentedIslands from './run/RentedIslands.svelte';
  import Sites from './run/Sites.svelte';
  import Sources from './run/Sources.svelte';
  import RunFile from './run/RunFile.svelte';
  import Scores from './run/Scores.svelte';
  import Traffic from './run/Traffic.svelte';
  import TryIt from './run/try/TryIt.svelte';
  import Verification from './run/Verification.svelte';

  const { run: name }: { run: string } = $props();
  const POINTS = 1_000;
  const LANES = 24;
  const page = new RunPage(() => name);
  const run = $derived(page.run);
  setShownStep((step) => (run === undefined ? step : stepScaleOf(run)(step)));
  const curve = polled<Curve>(page, () => runPath(name, 'curve') + queryOf({ points: POINTS }));
  const timeline = polled<Spans>(page, () => runPath(name, 'timeline') + queryOf({ most: LANES }));
  const checkpoints = polled<readonly Checkpoint[]>(page, () => runPath(name, 'checkpoints'));

  const sites = polled<readonly Site[]>(page, () => runPath(name, 'sites'));
  const rental = polled<Rental | null>(page, () => runPath(name, 'rental'));
  const verification = polled<RunVerification | null>(page, () => runPath(name, 'verification'));
  const inference = polled<Inference>(page, () => runPath(name, 'inference'));
  /** A report, and a page whose host has exited, cannot run or download the model. */
  const model = $derived(live.exited ? undefined : inference.data);

  /** Until an island is rented, the order's status is what explains the wait. */
  const awaitsLease = $derived(rental.data?.leases.length === 0);
  const drawn = $derived(curve.data && run && inMergedSteps(curve.data, stepScaleOf(run)));
  const hasLoss = $derived(curve.data !== undefined && curve.data.loss.filter((loss) => loss !== null).length > 1);
  /** `heliotrope simulate` does not train a model. */
  const isSimulated = $derived(run?.simulation?.kind === 'world');

  const isAlone = $derived(run?.isSingleMachine === true);

  const figures = $derived.by(() => {
    if (run === undefined) return [];
    const { validationLoss: loss, trainingLoss, perplexity, accuracy, energy } = run;
    const quality = energy === null ? undefined : qualityOfTotal(energy.qualityWh);
    return [
      run.heldOutReward !== undefined
        ? { name: 'Held-out reward', value: run.heldOutReward?.toFixed(3) ?? '–', note: 'mean over greedy completions' }
        : loss === null && trainingLoss !== null
        ? { name: 'Training loss', value: lossFigure(trainingLoss), note: isAlone ? 'no validation loss' : 'mean over islands; no validation loss' }
        : {
            name: 'Validation loss',
            value: loss == null ? '–' : lossFigure(loss),
            note:
              loss === null
                ? isSimulated ? 'a simulation trains no model' : 'not evaluated yet'
                : !page.over && run.losses.length === 1
                  ? 'before training'
                  : accuracy !== null
                  ? `accuracy ${(100 * accuracy).toFixed(1)} %`
                  : perplexity !== null
                    ? `perplexity ${perplexity.toFixed(1)}`
                    : undefined,
          },
      { name: UNITS[run.unit], value: compact(progressIn(run).tokens), note: run.tokensPerS === null ? undefined : `${compact(run.tokensPerS)} per second` },
      { name: isSimulated ? 'Simulated time' : 'Time', value: duration(run.wallS), note: isAlone ? undefined : run.merges === 1 ? '1 merge' : `${integer(run.merges)} merges` },
      ...(energy === null
        ? []
        : [
            { name: 'Energy', value: watthours(energy.totalWh), quality },
            { name: 'Emissions', value: gramsCO2e(emissionsOf(energy).gCO2e), note: emissionsOf(energy).method, quality },
          ]),
    ];
  });
  /** Leases and roles have location-based figures, which would not add up to a marginal total. */
  const showsEmissions = $derived(run?.emissions?.method !== 'marginal');
</script>

{#if run === undefined}
  {#if page.resource.problem !== undefined}<ErrorAlert main problem={page.resource.problem} />{/if}
{:else}
  <Head {run} formats={model?.formats ?? []} canTry={model?.input != null} changed={() => page.refresh()} />
  {#if rental.data && awaitsLease}<RentedIslands rental={rental.data} {showsEmissions} />{/if}
  <Figures {figures} />
  {#if run.energyBasis !== undefined}<p class="muted small">{run.energyBasis}</p>{/if}
  {#if page.over}<Outcome {name} {run} {page} />{/if}
  <Scores {run} />
  {#if model?.input}<TryIt run={run.run} startedAtS={run.startedAtS} input={model.input} trained={model.trained} />{/if}

  {#if run.heldOutReward !== undefined}
    {#await import('./run/rl/RlPanel.svelte') then { default: RlPanel }}<RlPanel run={name} {page} {showsEmissions} />{/await}
  {:else if drawn !== undefined && (hasLoss || isSimulated)}
    {#if hasLoss}<LossChart curve={drawn} {run} />{/if}
    {#if isAlone}
      <div class="wide"><Throughput curve={drawn} /></div>
    {:else}
      <div class="main-and-side wide">
        <Throughput curve={drawn} />
        <Traffic {run} />
      </div>
      {#if hasLoss}<Agreement curve={drawn} />{/if}
    {/if}
  {:else if curve.problem !== undefined}
    <ErrorAlert problem={curve.problem} />
  {:else if curve.data !== undefined}
    <p class="muted">{page.over ? (run.merges > 0 ? 'The run was too short for a loss curve, which has one point per second.' : 'There is no loss curve: the run ended before its first steps.') : 'The loss curve appears after the first steps. The data are loaded and the model is compiled first.'}</p>
  {/if}
  {#if run.modelNotices?.length}
    <section>
      <h2>About the saved model</h2>
      {#each run.modelNotices as notice (notice)}<p class="muted">{notice.replaceAll('`', '')}</p>{/each}
    </section>
  {/if}
  {#if run.isMixture}<Sources run={name} {page} />{/if}
  {#if sites.data !== undefined && sites.data.length > 0}<Sites run={run.run} sites={sites.data} />{/if}
  {#if timeline.data !== undefined && timeline.data.islands.length > 0 && !isAlone}
    <div class="wide">
      <Timeline timeline={timeline.data} />
      {#if timeline.data.total > timeline.data.islands.length}
        <p class="muted small">Showing the first {timeline.data.islands.length} of {integer(timeline.data.total)} islands. Each island's page has its own timeline.</p>
      {/if}
    </div>
  {/if}
  {#if rental.data && !awaitsLease}<RentedIslands rental={rental.data} {showsEmissions} />{/if}
  {#if verification.data}<Verification run={run.run} verification={verification.data} />{/if}
  <!-- Before and after has the sample of a finished run. -->
  {#if checkpoints.data !== undefined && (checkpoints.data.length > 0 || !isSimulated)}<Checkpoints run={run.run} checkpoints={checkpoints.data} minSamples={run.state === 'finished' && run.validationLoss !== null ? 2 : 1} />{/if}
  <RunFile run={run.run} model={run.parameters === 0 ? run.model : `${run.model}, ${compact(run.parameters)} parameters`} strategy={isAlone ? undefined : run.strategy} />
{/if}

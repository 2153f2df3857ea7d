<script lang="ts">
  import { qualityOfTotal } from '../../../src/energy/figure.ts';
  import type { Checkpoint, Curve, Timeline as Spans } from '../../../src/report/api/history.ts';
  import type { Site } from '../../../src/report/api/islands.ts';
  import type { Rental } from '../../../src/market/server/schema.ts';
  import { compact, duration, gramsCO2e, integer, UNITS, watthours } from '../charts/curves.ts';
  import Timeline from '../charts/Timeline.svelte';
  import { queryOf, runPath } from '../data/api.ts';
  import { following, RunPage } from '../data/run-page.svelte.ts';
  import Figures from '../design/Figures.svelte';
  import Trouble from '../design/Trouble.svelte';
  import Agreement from './run/Agreement.svelte';
  import Checkpoints from './run/Checkpoints.svelte';
  import Head from './run/Head.svelte';
  import LossChart from './run/LossChart.svelte';
  import Pace from './run/Pace.svelte';
  import RentedIslands from './run/RentedIslands.svelte';
  import Sites from './run/Sites.svelte';
  import RunFile from './run/RunFile.svelte';
  import Sent from './run/Sent.svelte';

  const { run: name }: { run: string } = $props();
  const POINTS = 1_000;
  const LANES = 24;
  const page = new RunPage(() => name);
  const run = $derived(page.run);
  const curve = following<Curve>(page, () => runPath(name, 'curve') + queryOf({ points: POINTS }));
  const timeline = following<Spans>(page, () => runPath(name, 'timeline') + queryOf({ most: LANES }));
  const checkpoints = following<readonly Checkpoint[]>(page, () => runPath(name, 'checkpoints'));

  const sites = following<readonly Site[]>(page, () => runPath(name, 'sites'));
  const rental = following<Rental | null>(page, () => runPath(name, 'rental'));

  const hasLoss = $derived(curve.data !== undefined && curve.data.loss.filter((loss) => loss !== null).length > 1);
  /** A run of `heliotrope simulate` trains no model. */
  const isSimulated = $derived(run?.simulation?.kind === 'world');

  const figures = $derived.by(() => {
    if (run === undefined) return [];
    const { validationLoss: loss, trainingLoss, perplexity, accuracy, energy } = run;
    const quality = energy === null ? undefined : qualityOfTotal(energy.qualityWh);
    return [
      loss === null && trainingLoss !== null
        ? { name: 'Training loss', value: trainingLoss.toFixed(3), note: 'mean of its islands; held-out data are not measured' }
        : {
            name: 'Loss on held-out data',
            value: loss?.toFixed(3) ?? '–',
            note:
              loss === null
                ? isSimulated ? 'nothing is learned in a simulation' : 'not measured yet'
                : accuracy !== null
                  ? `${(100 * accuracy).toFixed(1)} % right`
                  : perplexity !== null
                    ? `perplexity ${perplexity.toFixed(1)}`
                    : undefined,
          },
      { name: UNITS[run.unit], value: compact(run.tokens), note: run.tokensPerS === null ? undefined : `${compact(run.tokensPerS)} a second` },
      { name: isSimulated ? 'Simulated time' : 'Time', value: duration(run.wallS), note: run.merges === 1 ? '1 merge' : `${integer(run.merges)} merges` },
      { name: 'Energy', value: energy === null ? '–' : watthours(energy.totalWh), note: energy === null ? 'not known' : undefined, quality },
      { name: 'Emissions', value: energy === null ? '–' : gramsCO2e(energy.attributionalG), note: energy === null ? 'not known' : undefined, quality },
    ];
  });
</script>

{#if run === undefined}
  {#if page.asked.problem !== undefined}<Trouble main problem={page.asked.problem} />{/if}
{:else}
  <Head {run} changed={() => page.again()} />
  <Figures {figures} />

  {#if curve.data !== undefined && (hasLoss || isSimulated)}
    {#if hasLoss}<LossChart curve={curve.data} text={run.hasPerplexity} nextMergeStep={run.nextMergeStep} />{/if}
    <div class="two wide">
      <Pace curve={curve.data} />
      <Sent {run} />
    </div>
    {#if hasLoss}<Agreement curve={curve.data} />{/if}
  {:else if curve.problem !== undefined}
    <Trouble problem={curve.problem} />
  {:else if curve.data !== undefined}
    <p class="muted">{page.over ? (run.merges > 0 ? 'It was over too soon for a curve, which has a point a second.' : 'No curve was drawn: it ended before its first steps.') : 'The curve begins with the first steps. Islands read their data and compile the model before that.'}</p>
  {/if}
  {#if sites.data !== undefined && sites.data.length > 0}<Sites run={run.run} sites={sites.data} />{/if}
  {#if timeline.data !== undefined && timeline.data.islands.length > 0}
    <div class="wide">
      <Timeline timeline={timeline.data} />
      {#if timeline.data.total > timeline.data.islands.length}
        <p class="muted small">The first {timeline.data.islands.length} of {integer(timeline.data.total)} islands. Each island's page has its own.</p>
      {/if}
    </div>
  {/if}
  {#if rental.data}<RentedIslands rental={rental.data} />{/if}
  {#if checkpoints.data !== undefined && (checkpoints.data.length > 0 || !isSimulated)}<Checkpoints run={run.run} checkpoints={checkpoints.data} />{/if}
  <RunFile run={run.run} model={run.parameters === 0 ? run.model : `${run.model}, ${compact(run.parameters)} parameters`} strategy={run.strategy} />
{/if}

<style>
  .two {
    display: grid;
    grid-template-columns: minmax(0, 1.6fr) minmax(0, 1fr);
    gap: var(--s6);
  }
  @media (max-width: 56rem) {
    .two {
      grid-template-columns: minmax(0, 1fr);
    }
  }
</style>

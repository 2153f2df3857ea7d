<script lang="ts">
  import { inMergedSteps } from '../../charts/curves.ts';
  import { shownStep } from '../../data/shown-step.ts';
  import type { HostedJob } from '../../../../src/api/schemas/community.ts';
  import type { Curve } from '../../../../src/api/schemas/history.ts';
  import type { RunQuality } from '../../../../src/api/schemas/quality.ts';
  import type { RlView } from '../../../../src/api/schemas/rl.ts';
  import type { Run } from '../../../../src/api/schemas/runs.ts';
  import { lossChart, rewardChart } from '../../charts/step-lines.ts';
  import StepChart from '../../charts/StepChart.svelte';
  import { queryOf, runPath } from '../../data/api.ts';
  import { poll, Resource } from '../../data/resource.svelte.ts';
  import Scores from '../run/Scores.svelte';
  import BeforeAfter from './BeforeAfter.svelte';

  /** The results of a started job: its curve, and its scores before and after. */
  const { job }: { job: HostedJob } = $props();
  const at = shownStep();
  const POINTS = 500;
  const run = new Resource<Run>();
  const quality = new Resource<RunQuality>();
  const curve = new Resource<Curve>();
  const rl = new Resource<RlView | null>();
  const isRl = $derived(run.data?.heldOutReward !== undefined);
  /** The end of the job to which the data belong. A job that trains longer ends again. */
  let loadedEndS = $state<number | null>(null);
  const isFinal = $derived(job.endedAtS !== null && job.endedAtS === loadedEndS);
  const problem = $derived(run.problem ?? quality.problem ?? (isRl ? rl : curve).problem);

  poll(async () => {
    if (isFinal) return;
    const { id, endedAtS } = job;
    await Promise.all([run.load(runPath(id)), quality.load(runPath(id, 'quality'))]);
    await (isRl ? rl.load(runPath(id, 'rl')) : curve.load(runPath(id, 'curve') + queryOf({ points: POINTS })));
    if (problem === undefined) loadedEndS = endedAtS;
  });

  const chart = $derived(isRl ? rl.data && rewardChart(rl.data) : curve.data && quality.data && lossChart(inMergedSteps(curve.data, at), quality.data.validations.map((each) => ({ ...each, step: at(each.step) }))));
</script>

{#if run.data?.energyBasis !== undefined}<p class="muted small">{run.data.energyBasis}</p>{/if}
<div class="main-and-side">
  <div>
    {#if chart && chart.x.length > 1}
      <StepChart title="{isRl ? 'Reward' : 'Loss'} vs. steps" height={280} showsZero={isRl} {...chart} />
    {:else if job.endedAtS === null}
      <p class="muted">The {isRl ? 'reward' : 'loss'} curve appears when the first steps are trained.</p>
    {:else if problem !== undefined}
      <p class="muted">The curve is not available. {problem.detail}</p>
    {/if}
  </div>
  {#if quality.data?.scores.length}<BeforeAfter quality={quality.data} {isFinal} savedStep={job.work?.savedStep} />{/if}
</div>
{#if run.data !== undefined}<Scores run={run.data} />{/if}

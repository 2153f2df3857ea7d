<script lang="ts">
  import type { CurrentRun } from '../../../src/energy/provider-page/types.ts';
  import { isEndless } from '../../../src/exchange/protocol/run-file/endless.ts';
  import { duration, percent } from '../../../src/util/format.ts';

  /** The current run's purpose and progress. An island knows only its own step, so the run's count is not shown. */
  const { run }: { run: CurrentRun } = $props();
  const step = $derived(Math.min(run.step, run.totalSteps));
</script>

<div class="progress">
  <strong data-figure="Purpose">{run.purpose}</strong>
  <div class="track" role="progressbar" aria-label="Progress of the run" aria-valuemin={0} aria-valuemax={run.totalSteps} aria-valuenow={step}>
    <i style:width="{(100 * step) / run.totalSteps}%"></i>
  </div>
  <div class="spread muted small">
    <span>{isEndless(run.totalSteps) ? 'No fixed end' : `About ${percent(step / run.totalSteps)} done`}</span>
    {#if run.remainingS !== null}<span>about {duration(run.remainingS)} of training left</span>{/if}
  </div>
</div>

<style>
  .progress {
    display: grid;
    gap: var(--s2);
  }
  .track {
    height: 0.5rem;
    overflow: hidden;
    border-radius: 999px;
    background: var(--line);
  }
  i {
    display: block;
    height: 100%;
    background: var(--training);
  }
</style>

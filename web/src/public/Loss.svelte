<script lang="ts">
  import { publicStepScale } from './steps.ts';
  import type { PublicRun } from '../../../src/api/schemas/public-run.ts';
  import Chart from '../charts/Chart.svelte';
  import { integer, short } from '../charts/curves.ts';
  import Lines, { type Line } from '../charts/Lines.svelte';

  const { view }: { view: PublicRun } = $props();
  const at = $derived(publicStepScale(view));
  const [step, loss] = $derived([view.curve.step.map(at), view.curve.loss]);
  const lines = $derived<readonly Line[]>([{ name: 'Validation loss of the merged model', values: loss, color: 'training' }]);
  const formatY = (value: number): string => String(Number(value.toPrecision(4)));
  const columns = $derived([
    { name: 'Step', values: step, format: integer },
    { name: 'Validation loss', values: loss, format: formatY },
  ]);
  const returns = $derived(view.rollbacks.map(({ fromStep, toStep }) => `from step ${integer(at(fromStep))} to ${integer(at(toStep))}`));
</script>

{#if step.length > 1 || returns.length > 0}
  <section>
    {#if step.length > 1}
      <Chart title="Loss vs. step" description="The validation loss went from {formatY(loss[0]!)} to {formatY(loss.at(-1)!)} within {integer(step.at(-1)!)} steps." keys={lines} {columns}>
        <Lines x={step} {lines} formatX={short} {formatY} height={300} />
      </Chart>
    {/if}
    {#if returns.length > 0}
      <p class="muted small" data-rollbacks>The run was rolled back {returns.join(', and ')}. The curve and the contributions leave out the discarded steps.</p>
    {/if}
  </section>
{/if}

<style>
  p {
    margin-top: var(--s2);
  }
</style>

<script lang="ts">
  import { integer } from '../../../charts/curves.ts';
  import { shownStep } from '../../../data/shown-step.ts';
  import { asSentence } from '../../../data/text.ts';
  import type { Predicted } from './prediction.svelte.ts';

  /** The predicted values, and the most likely classes. */
  const { predicted, hint }: { predicted: Predicted; hint: string } = $props();
  const at = shownStep();
  const MAX_CLASSES = 5;
  const shown = (value: string | number | null): string =>
    typeof value === 'number' ? value.toLocaleString('en-US', { maximumSignificantDigits: 5 }) : (value ?? '–');
</script>

<div class="result" role="status" aria-label="Prediction" aria-busy={predicted.isBusy}>
  {#if predicted.error !== undefined}
    <p class="error">{predicted.error}</p>
  {:else if predicted.prediction === undefined}
    <p class="muted">{predicted.isBusy ? 'Running the model…' : hint}</p>
  {:else}
    {const { runStep, values, probabilities, warning } = $derived(predicted.prediction)}
    <dl>
      {#each values as { target, value } (target)}<dt class="muted small">Predicted {target}</dt><dd>{shown(value)}</dd>{/each}
    </dl>
    {#if probabilities.length > 0}
      <ol class="small">
        {#each probabilities.slice(0, MAX_CLASSES) as each, i (i)}
          <li><span>{each.class}</span><span class="bar"><i style:width="{100 * each.probability}%"></i></span><span class="number">{(100 * each.probability).toFixed(1)} %</span></li>
        {/each}
      </ol>
    {/if}
    <p class="muted small">By the model of step {integer(at(runStep))}.</p>
    {#if warning !== null}<p class="muted small">Warning: {asSentence(warning, warning)}</p>{/if}
  {/if}
</div>

<style>
  .result {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    align-content: start;
    gap: var(--s3);
    padding-left: var(--s4);
    border-left: 2px solid var(--training);
    overflow-wrap: anywhere;
  }
  .error {
    color: var(--problem);
  }
  dd {
    font-size: var(--figure);
    font-weight: 500;
    line-height: 1.3;
  }
  ol {
    display: grid;
    grid-template-columns: fit-content(45%) minmax(0, 1fr) auto;
    align-items: center;
    gap: var(--s1) var(--s3);
  }
  li {
    display: grid;
    grid-column: 1 / -1;
    grid-template-columns: subgrid;
    align-items: center;
  }
  .bar {
    height: 6px;
    overflow: hidden;
    border-radius: 3px;
    background: var(--line);
  }
  i {
    display: block;
    height: 100%;
    background: var(--training);
  }
</style>

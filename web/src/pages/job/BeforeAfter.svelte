<script lang="ts">
  import { shownStep } from '../../data/shown-step.ts';
  import type { RunQuality } from '../../../../src/api/schemas/quality.ts';
  import { splitSample } from '../../../../src/api/schemas/sample-text.ts';
  import { integer, lossFigure, percent } from '../../../../src/util/format.ts';

  /** Held-out scores and a sample text, of the initial and the trained model. */
  const { quality, isFinal, savedStep, isSampleOpen = false }: { quality: RunQuality; isFinal: boolean; savedStep: number | undefined; isSampleOpen?: boolean } = $props();
  const at = shownStep();
  const sample = $derived(quality.sample && splitSample(quality.sample, quality.sample.prompt));
  const heading = $props.id();
  const decimals = (value: number): string => (value < 100 ? lossFigure(value) : value < 1e7 ? integer(Math.round(value)) : value.toExponential(1));
  const METRICS = {
    loss: { name: 'Validation loss', better: 'lower', text: decimals },
    perplexity: { name: 'Perplexity', better: 'lower', text: decimals },
    accuracy: { name: 'Accuracy', better: 'higher', text: percent },
    reward: { name: 'Held-out reward', better: 'higher', text: decimals },
  } as const;
  const isWorse = $derived.by(() => {
    const { metric, before, after } = quality.scores[0]!;
    return before !== null && after !== null && (METRICS[metric].better === 'lower' ? after > before : after < before);
  });
</script>

<section aria-labelledby={heading}>
  <h2 id={heading}>Before and after</h2>
  <p class="muted small">On data that the model is not trained on.{#if savedStep !== undefined}{' '}The saved model is that of step {integer(at(savedStep))}.{/if}</p>
  <div class="columns">
    <table>
      <thead>
        <tr><th scope="col">Score</th><th scope="col" class="number">Before</th><th scope="col" class="number">{isFinal ? 'After' : 'So far'}</th></tr>
      </thead>
      <tbody>
        {#each quality.scores as { metric, before, after } (metric)}
          {const { name, better, text } = $derived(METRICS[metric])}
          <tr>
            <td>{name}<br /><span class="muted small">{better} is better</span></td>
            <td class="number">{before === null ? '–' : text(before)}</td>
            <td class="number"><b>{after === null ? '–' : text(after)}</b></td>
          </tr>
        {/each}
      </tbody>
    </table>
    {#if sample !== null}
      <details open={isSampleOpen}>
        <summary>Sample text</summary>
        <dl>
          {#if sample.prompt !== ''}
            <dt class="muted small">Prompt</dt>
            <dd>{sample.prompt}</dd>
          {/if}
          <dt class="muted small">Before</dt>
          <dd>{sample.before}</dd>
          <dt class="muted small">After</dt>
          <dd>{sample.after}</dd>
        </dl>
      </details>
    {/if}
  </div>
  {#if isFinal && isWorse}<p><b>The model scores worse than before.</b> A lower learning rate or more data may help.</p>{/if}
</section>

<style>
  section {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    align-content: start;
    gap: var(--s2);
  }
  .columns {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(100%, 24rem), 1fr));
    align-items: start;
    gap: var(--s2) var(--s7);
  }
  summary {
    cursor: pointer;
  }
  dt {
    margin-top: var(--s2);
  }
  dd {
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
</style>

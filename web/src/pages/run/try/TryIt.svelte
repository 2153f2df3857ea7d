<script lang="ts">
  import { shownStep } from '../../../data/shown-step.ts';
  import { untrack } from 'svelte';
  import type { Inference } from '../../../../../src/api/schemas/inference.ts';
  import { integer } from '../../../charts/curves.ts';
  import { keepFor } from './kept.ts';
  import TryImage from './TryImage.svelte';
  import TryRow from './TryRow.svelte';
  import TryTable from './TryTable.svelte';
  import TryText from './TryText.svelte';

  /** Runs the model on the visitor's own input, during and after training. */
  const { run, startedAtS, input, trained }: { run: string; startedAtS: number | null; input: NonNullable<Inference['input']>; trained: Inference['trained'] } = $props();
  const at = shownStep();
  keepFor(untrack(() => `${run} ${startedAtS}`));
  const id = $props.id();
</script>

<section aria-labelledby={id}>
  <header>
    <h2 {id}>Try it</h2>
    <p class="muted small">
      {#if trained === null}The trained model is available from the first checkpoint.{:else if trained.checkpoint === 'final'}The model of step {integer(at(trained.runStep))}.{:else}The checkpoint of step {integer(at(trained.runStep))}. Training has priority, so answers may be slow.{/if}
    </p>
  </header>
  {#if input.kind === 'table'}
    <TryRow {run} columns={input.columns} isReady={trained !== null} />
    <TryTable {run} isReady={trained !== null} />
  {:else if input.kind === 'images'}
    <TryImage {run} isReady={trained !== null} />
  {:else}
    <TryText {run} isChat={input.kind === 'chat'} example={input.prompt} isPretrained={input.isPretrained} isTrained={trained !== null} />
  {/if}
</section>

<style>
  section {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s4);
    margin-top: var(--s6);
    padding: var(--s5);
    border: 1px solid var(--line);
    border-radius: calc(2 * var(--radius));
    background: var(--raised);
  }
  header {
    display: flex;
    flex-wrap: wrap;
    align-items: baseline;
    gap: 0 var(--s4);
  }
  @media (max-width: 40rem) {
    section {
      padding: var(--s4);
    }
  }
</style>

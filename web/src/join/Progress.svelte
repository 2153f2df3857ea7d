<script lang="ts">
  import { lossFigure } from '../../../src/util/format.ts';
  import type { Offer } from '../../../src/api/schemas/access.ts';
  import Sparkline from '../charts/Sparkline.svelte';

  /** The model that the visitor helps to train: its validation loss and its newest text. */
  const { progress, isOver }: { progress: NonNullable<Offer['progress']>; isOver: boolean } = $props();
  const { validationLoss, sample } = $derived(progress);
  // The list of losses is cached for a few seconds, and may lack the newest.
  const losses = $derived(validationLoss === null || progress.losses.at(-1) === validationLoss ? progress.losses : [...progress.losses, validationLoss]);
  let width = $state(0);
</script>

<section bind:clientWidth={width}>
  <h2>The shared model</h2>
  {#if losses.length > 1}
    <p class="muted">Its validation loss went from {lossFigure(losses[0]!)} to <b data-figure="Validation loss">{lossFigure(losses.at(-1)!)}</b> over the last {losses.length} validations.</p>
    <Sparkline values={losses} {width} height={120} />
  {:else}
    <p class="muted">{isOver ? 'The run was too short for a loss curve.' : 'The loss curve appears after the first merges.'}</p>
  {/if}
  {#if sample !== null}
    <figure>
      <figcaption class="muted small">Its latest text sample</figcaption>
      <blockquote><b>{sample.prompt}</b>{sample.text}</blockquote>
    </figure>
  {/if}
  {#if isOver}<p class="muted">The model is on the run's host. To try or download it, ask the person who invited you for a dashboard link.</p>{/if}
</section>

<style>
  section {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s3);
    overflow: hidden;
  }
  b {
    color: var(--ink);
    font-weight: 600;
  }
  blockquote {
    margin: 0;
    overflow-wrap: anywhere;
  }
</style>

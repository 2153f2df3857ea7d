<script lang="ts">
  import { publicStepScale } from './steps.ts';
  import type { PublicRun } from '../../../src/api/schemas/public-run.ts';
  import { bytes, integer } from '../charts/curves.ts';
  import { dateOf } from '../data/text.ts';
  import Icon from '../design/Icon.svelte';
  import { isOver } from '../design/states.ts';

  /** A visitor's actions: download the model, and ask to join. */
  const { view }: { view: PublicRun } = $props();
  const { checkpoint, hubRepo } = $derived(view);
</script>

<div class="parts">
  {#if view.offersCheckpoints || hubRepo !== null}
    <div>
      <h2>The model</h2>
      {#if checkpoint !== null}
        <a class="button primary" href={checkpoint.path} download><Icon name="download" />Download {checkpoint.isFinal ? 'the model' : 'checkpoint'}</a>
        <p class="muted small">
          Step {integer(publicStepScale(view)(checkpoint.runStep))}{checkpoint.atS === null ? '' : `, saved ${dateOf(checkpoint.atS)}`}. A tar archive of {bytes(checkpoint.bytes)} with a folder in the Hugging Face layout.
        </p>
      {:else if view.offersCheckpoints}
        <p class="muted">No checkpoint is ready for download right now.</p>
      {/if}
      {#if hubRepo !== null}<p>On the Hugging Face Hub: <a href="https://huggingface.co/{hubRepo}" rel="noreferrer">{hubRepo}</a></p>{/if}
    </div>
  {/if}
  {#if !isOver(view.state)}
    <div>
      <h2>Join</h2>
      <p class="join" dir="auto">{view.join ?? "This run takes machines by invitation. Ask the run's organizer for one."}</p>
      <p class="muted small">With your invitation, run <code>heliotrope join LINK</code>. Add <code>--public-name NAME</code> to be named here.</p>
    </div>
  {/if}
</div>

<style>
  .parts,
  .parts > div {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    align-content: start;
    justify-items: start;
    gap: var(--s6);
  }
  .parts > div {
    gap: var(--s3);
  }
  .join {
    white-space: pre-line;
  }
  code {
    white-space: nowrap;
  }
</style>

<script lang="ts">
  import { type GridShare, gridShareForOwner } from '../../../src/energy/provider/overview/grid-share.ts';

  /** The page's only statement of how much training energy comes from the grid. */
  const { share }: { share: GridShare } = $props();
  const text = $derived(gridShareForOwner(share));
</script>

{#if text !== undefined}
  <div>
    <p data-figure="Grid share">{text.sentence}</p>
    {#if text.note !== undefined}<p class="muted small">{text.note}</p>{/if}
  </div>
{/if}

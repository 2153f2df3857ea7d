<script lang="ts">
  import { type GridShare, gridShareText, UNMETERED_WARNING } from '../../../src/provider/overview/grid-share.ts';

  /** The expected and the past share of training energy from the grid. */
  const { share }: { share: GridShare } = $props();
</script>

<div>
  <p data-figure="Grid share">From the grid: {gridShareText(share)}.</p>
  {#if share.isEstimated}<p class="muted small">{UNMETERED_WARNING}</p>{/if}
</div>

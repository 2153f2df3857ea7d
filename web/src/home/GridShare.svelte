<script lang="ts">
  import { ESTIMATE_NOTE, type GridShare, gridShareText, isEstimate } from '../../../src/provider/overview/grid-share.ts';

  /** The expected and the past share of training energy from the grid. */
  const { share }: { share: GridShare } = $props();
</script>

<div>
  <p data-figure="Grid share">Share of training energy from the grid: {gridShareText(share)}.</p>
  {#if isEstimate(share.expected) || isEstimate(share.past)}<p class="muted small">{ESTIMATE_NOTE}</p>{/if}
</div>

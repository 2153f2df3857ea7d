<script lang="ts">
  import { type EmissionsMethod, METHOD_TEXT } from '../../../src/energy/accounting/emissions.ts';
  import { gramsCO2e } from '../charts/curves.ts';

  /** The method of a page's emissions figure, and the figure by the other method. */
  const { method, locationBasedG }: { method: EmissionsMethod; locationBasedG: number | null | undefined } = $props();
</script>

<details class="muted small">
  <summary>How emissions are counted</summary>
  <p>{method === 'marginal' ? 'Marginal' : 'Location-based'}: {METHOD_TEXT[method]}.</p>
  {#if method !== 'marginal'}
    <p>Marginal emissions would need that signal on all machines, so no marginal saving is claimed.</p>
  {:else if typeof locationBasedG === 'number'}
    <p>Location-based, as an alternative: {gramsCO2e(locationBasedG)}, with {METHOD_TEXT['location-based']}. A grid without an average signal counts at the world’s average.</p>
  {/if}
</details>

<script lang="ts">
  import { simulated } from '../data/simulated.svelte.ts';
</script>

{#if simulated.any}
  <div role="note" data-simulated>
    {#each simulated.runs as { run, label, note } (run)}
      <p><b>{label}</b>{run === null ? '' : ` (${run})`}. {note}</p>
    {/each}
  </div>
{/if}

<style>
  div {
    margin-bottom: var(--s5);
    padding: var(--s2) var(--s4);
    border-left: 3px solid var(--sun);
    background: var(--wash);
  }
  p {
    max-width: none;
    overflow-wrap: anywhere;
  }
  p::first-letter {
    text-transform: uppercase;
  }
  b {
    font-weight: 600;
  }
</style>

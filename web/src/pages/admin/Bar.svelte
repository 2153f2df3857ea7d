<script lang="ts">
  /** A share as a bar. It repeats figures beside it, so screen readers skip it. */
  const { used, total, isProblem = false }: { used: number; total: number; isProblem?: boolean } = $props();
</script>

<div class="track" aria-hidden="true"><div class={{ isProblem }} style:width="{Math.min(100, (100 * used) / Math.max(1, total))}%"></div></div>

<style>
  .track {
    overflow: hidden;
    margin-top: var(--s1);
    border-radius: 3px;
    background: var(--line);
  }
  .track div {
    height: 6px;
    background: var(--training);
  }
  .track .isProblem {
    background: var(--problem);
  }
</style>

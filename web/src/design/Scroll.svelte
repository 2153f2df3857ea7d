<script lang="ts">
  import type { Snippet } from 'svelte';

  /** A horizontally scrollable, keyboard-focusable region for content wider than a phone screen. */
  const { label, children }: { label: string; children: Snippet } = $props();
</script>

<!-- svelte-ignore a11y_no_noninteractive_tabindex -->
<div class="scroll" role="region" aria-label={label} tabindex="0">{@render children()}</div>

<script lang="ts">
  import { localCommand } from '../data/command-line.ts';

  /** A message from the host, with text between backticks rendered as code. */
  const { text }: { text: string } = $props();
</script>

{#each text.split('`') as part, i (i)}{#if i % 2 === 1}<code>{localCommand(part)}</code>{:else}{part}{/if}{/each}

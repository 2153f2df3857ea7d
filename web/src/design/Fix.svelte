<script lang="ts">
  import Command from './Command.svelte';
  import Message from './Message.svelte';

  /** A suggested fix: a command to copy, or a sentence. */
  const { text }: { text: string } = $props();
</script>

{#if /^(heliotrope|npm|npx) /.test(text)}<Command {text} />{:else}<p><Message {text} /></p>{/if}

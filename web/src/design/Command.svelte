<script lang="ts">
  import { localCommand } from '../data/command-line.ts';
  import Icon from './Icon.svelte';

  /** A command or link with a copy button. */
  const { text: plain }: { text: string } = $props();
  const text = $derived(localCommand(plain));
  let copied = $state(false);
  let code: HTMLElement;

  async function copy() {
    // The clipboard API is unavailable over plain HTTP from another machine. Select the text for manual copying
    // instead.
    if (navigator.clipboard === undefined) return getSelection()?.selectAllChildren(code);
    await navigator.clipboard.writeText(text);
    copied = true;
    setTimeout(() => {
      copied = false;
    }, 2_000);
  }
</script>

<span class="command">
  <!-- A line breaks between words, and not after the hyphens of an option. -->
  <code bind:this={code}>{#each text.split(/(?<=^|\s)(--?[\w-]+)/) as part, i (i)}{#if i % 2}<span>{part}</span>{:else}{part}{/if}{/each}</code>
  <button type="button" class="quiet" onclick={copy} aria-label="Copy: {text}">
    <Icon name={copied ? 'good' : 'copy'} /><span aria-live="polite">{copied ? 'Copied' : 'Copy'}</span>
  </button>
</span>

<style>
  .command {
    display: inline-flex;
    align-items: center;
    max-width: 100%;
    gap: var(--s2);
    padding: var(--s1) var(--s1) var(--s1) var(--s3);
    border-radius: var(--radius);
    background: var(--wash);
  }
  button {
    flex: none;
  }
  code {
    overflow-wrap: anywhere;
  }
  code span {
    white-space: nowrap;
  }
</style>

<script lang="ts">
  import type { PreviewDocument } from '../../../../src/host/new-run/schema.ts';
  import { integer } from '../../../../src/util/format.ts';
  import Choice from '../../design/Choice.svelte';

  /** The first documents as the model receives them, with the tokens in the loss marked. */
  const { documents, noun }: { documents: readonly PreviewDocument[]; noun: string } = $props();
  let chosen = $state('0');
  const shown = $derived(documents[Number(chosen)] ?? documents[0]!);
  const countOf = (wanted: string): number => shown.tokens.filter(({ role }) => role === wanted).length;
  const options = $derived(documents.map((_, i) => ({ value: String(i), name: i === 0 ? `${noun} 1` : `\u00a0${i + 1}\u00a0` })));
</script>

<div class="frame">
  <div class="above small">
    <Choice label={noun} {options} value={chosen} choose={(value) => (chosen = value)} />
    <p class="legend">
      <span><mark>Trained</mark> {integer(countOf('trained'))}</span>
      {#if countOf('masked') > 0}<span><span class="masked">Input only</span> {integer(countOf('masked'))}</span>{/if}
      {#if countOf('truncated') > 0}<span><s>Beyond the context length</s> {integer(countOf('truncated'))}</span>{/if}
    </p>
  </div>
  <!-- svelte-ignore a11y_no_noninteractive_tabindex -->
  <pre role="region" aria-label="Tokens" tabindex="0">{#each shown.tokens as { text, role, isSpecial }, i (i)}<svelte:element
        this={role === 'trained' ? 'mark' : role === 'truncated' ? 's' : 'span'}
        class={{ masked: role === 'masked', special: isSpecial }}>{text}</svelte:element
      >{/each}{shown.hasMore ? ' …' : ''}</pre>
</div>

<style>
  .frame {
    border: 1px solid var(--line);
    border-radius: var(--radius);
    background: var(--raised);
  }
  .above {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    justify-content: space-between;
    gap: var(--s2) var(--s4);
    padding: var(--s2) var(--s4);
    border-bottom: 1px solid var(--line);
  }
  .legend {
    display: flex;
    flex-wrap: wrap;
    gap: 0 var(--s4);
  }
  pre {
    max-height: 20rem;
    margin: 0;
    padding: var(--s4);
    overflow-y: auto;
    line-height: 1.8;
    overflow-wrap: anywhere;
    white-space: pre-wrap;
  }
  .frame :global(mark) {
    padding: 0.1em 0;
    border-bottom: 2px solid var(--training);
    background: color-mix(in srgb, var(--training) 14%, var(--raised));
    color: var(--ink);
  }
  .frame pre :global(mark:nth-child(even)) {
    background: color-mix(in srgb, var(--training) 26%, var(--raised));
  }
  .masked,
  .frame :global(s) {
    color: var(--muted);
  }
  .special {
    font-size: 0.85em;
  }
</style>

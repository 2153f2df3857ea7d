<script lang="ts">
  import { router } from '../data/router.svelte.ts';
  import Icon from './Icon.svelte';

  /** A search field whose value is stored in the `search` query parameter. */
  const { label, hint }: { label: string; hint: string } = $props();
  const DEBOUNCE_MS = 200;
  let typing: ReturnType<typeof setTimeout>;

  function type(text: string) {
    clearTimeout(typing);
    typing = setTimeout(() => router.set({ search: text }), DEBOUNCE_MS);
  }
</script>

<label>
  <Icon name="search" /><span class="hidden-text">{label}</span>
  <input class="field" type="search" placeholder={hint} value={router.query.get('search') ?? ''} oninput={({ currentTarget }) => type(currentTarget.value)} />
</label>

<style>
  label {
    position: relative;
    flex: 1 1 16rem;
    max-width: 26rem;
  }
  label > :global(svg) {
    position: absolute;
    top: 0.65rem;
    left: 0.7rem;
    color: var(--muted);
  }
  input {
    width: 100%;
    padding-left: 2.2rem;
  }
</style>

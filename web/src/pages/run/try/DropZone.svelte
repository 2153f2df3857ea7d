<script lang="ts">
  import type { Snippet } from 'svelte';

  /** Takes one file. The file input covers the zone, so the browser handles clicks, keys and drops. */
  const { accept, disabled, onfile, children }: { accept?: string; disabled: boolean; onfile: (file: File) => void; children: Snippet } = $props();
  let isOver = $state(false);

  function take(input: HTMLInputElement) {
    const file = input.files?.[0];
    // Lets the same file be chosen again, for a newer checkpoint.
    input.value = '';
    if (file !== undefined) onfile(file);
  }
</script>

<label class={{ over: isOver }}>
  {@render children()}
  <input
    type="file"
    {accept}
    {disabled}
    onchange={({ currentTarget }) => take(currentTarget)}
    ondragenter={() => (isOver = true)}
    ondragleave={() => (isOver = false)}
    ondrop={() => (isOver = false)}
  />
</label>

<style>
  label {
    position: relative;
    display: grid;
    place-content: center;
    justify-items: center;
    gap: var(--s2);
    min-height: 8rem;
    padding: var(--s4);
    border: 1px dashed var(--line-strong);
    border-radius: var(--radius);
    color: var(--muted);
    text-align: center;
  }
  label:hover,
  .over {
    border-color: var(--training);
    background: var(--wash);
  }
  label:has(:focus-visible) {
    outline: 2px solid var(--training);
    outline-offset: 2px;
  }
  input {
    position: absolute;
    inset: 0;
    width: 100%;
    opacity: 0;
    cursor: pointer;
  }
</style>

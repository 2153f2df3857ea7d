<script lang="ts">
  import Icon from '../../design/Icon.svelte';
  import Message from '../../design/Message.svelte';
  import FieldError from './FieldError.svelte';
  import type { NewRunForm } from './form.svelte.ts';

  /** The run file that Start submits. Editing it gives access to every setting. */
  const { form }: { form: NewRunForm } = $props();
  const { entries, file } = $derived(form);
  const hint = $derived(`Edit it to change any other setting. Saved beside the data, it runs with \`heliotrope ${form.isTenant ? 'runs submit' : 'train'} ${form.name}.yaml\`.`);
</script>

{#if file === undefined}
  <p class="muted">Your choices become a run file, which you can edit, download and train from a terminal.</p>
{:else}
  <textarea
    aria-label="Run file"
    spellcheck="false"
    wrap="off"
    maxlength="200000"
    rows={Math.min(24, Math.max(4, file.trimEnd().split('\n').length))}
    value={file}
    oninput={({ currentTarget }) => (entries.edited = currentTarget.value)}
  ></textarea>
  <FieldError problem={form.problemAt('file')} />
  <div class="below">
    <a class="button" href="data:application/yaml;charset=utf-8,{encodeURIComponent(file.toWellFormed())}" download="{form.name}.yaml"><Icon name="download" />Download</a>
    {#if entries.edited === null}
      <p class="small muted"><Message text={hint} /></p>
    {:else}
      <button type="button" class="button" onclick={() => (entries.edited = null)}>Discard edits</button>
      <p class="small muted">The edited file replaces the choices of steps 1 to 4.</p>
    {/if}
  </div>
{/if}

<style>
  textarea {
    width: 100%;
    padding: var(--s4);
    border: 1px solid var(--line-strong);
    border-radius: var(--radius);
    background: var(--raised);
    color: inherit;
    font: 0.85rem / 1.5 ui-monospace, "SF Mono", "Cascadia Mono", "DejaVu Sans Mono", monospace;
    resize: vertical;
  }
  .below {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: var(--s2) var(--s4);
  }
  .below p {
    flex: 1 1 16rem;
    overflow-wrap: anywhere;
  }
</style>

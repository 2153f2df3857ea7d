<script lang="ts">
  import type { Snippet } from 'svelte';
  import { ApiError, type Problem } from '../data/api.ts';
  import Icon from './Icon.svelte';
  import type { IconName } from './icons.ts';
  import ErrorAlert from './ErrorAlert.svelte';

  /** A button with a confirmation dialog that states the consequence and shows any error. */
  const {
    name,
    icon,
    question,
    consequence,
    danger = false,
    dismiss = 'Cancel',
    act,
    children,
  }: {
    name: string;
    icon: IconName;
    question: string;
    consequence: string;
    danger?: boolean;
    dismiss?: string;
    act: () => Promise<void>;
    /** Fields of the action. The browser checks them first. */
    children?: Snippet;
  } = $props();

  /** Null once the action has removed this button from the page. */
  let dialog: HTMLDialogElement | null = null;
  let busy = $state(false);
  let problem = $state<Problem>();

  /** The fields as they were when the dialog opened. Empty once the action has succeeded. */
  let before: (readonly [HTMLInputElement, string, boolean])[] = [];

  function open() {
    const fields = dialog!.querySelectorAll<HTMLInputElement>('input:not([type=file]), select, textarea');
    before = [...fields].map((field) => [field, field.value, field.checked]);
    dialog!.showModal();
  }

  /** The fields are bound to the caller's state, which follows these events. */
  function discardInput() {
    problem = undefined;
    for (const [field, value, checked] of before) {
      if (field.value === value && field.checked === checked) continue;
      Object.assign(field, { value, checked });
      if (field.type === 'radio' && !checked) continue;
      for (const type of ['input', 'change']) field.dispatchEvent(new Event(type, { bubbles: true }));
    }
  }

  async function confirm(event: SubmitEvent) {
    event.preventDefault();
    busy = true;
    problem = undefined;
    try {
      await act();
      before = [];
      dialog?.close();
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      problem = error.problem;
    } finally {
      busy = false;
    }
  }
</script>

<button type="button" class="button" onclick={open}><Icon name={icon} />{name}</button>

<dialog bind:this={dialog} aria-label={question} onclose={discardInput}>
  <h2>{question}</h2>
  <p>{consequence}</p>
  <form onsubmit={confirm}>
    {#if children !== undefined}<div class="form-row">{@render children()}</div>{/if}
    {#if problem !== undefined}<ErrorAlert {problem} />{/if}
    <div class="actions">
      <button type="button" class="button" onclick={() => dialog?.close()}>{dismiss}</button>
      <button class={['button', { danger, primary: !danger }]} disabled={busy}><Icon name={icon} />{name}</button>
    </div>
  </form>
</dialog>

<style>
  dialog {
    width: min(30rem, calc(100vw - 2rem));
    padding: var(--s5);
    border: 1px solid var(--line);
    border-radius: 10px;
    background: var(--raised);
    color: var(--ink);
  }
  dialog::backdrop {
    background: rgb(18 16 28 / 45%);
  }
  p {
    margin-top: var(--s2);
    color: var(--muted);
  }
  .form-row {
    margin-top: var(--s4);
  }
  .actions {
    display: flex;
    flex-wrap: wrap;
    justify-content: flex-end;
    gap: var(--s3);
    margin-top: var(--s5);
  }
</style>

<script lang="ts">
  import { shownStep } from '../../../data/shown-step.ts';
  import { integer } from '../../../charts/curves.ts';
  import Message from '../../../design/Message.svelte';
  import { type Answer, isPending } from './conversation.svelte.ts';

  /** One model's answer. `prompt` is the text that it continues, or empty in a chat. */
  const { answer, name, prompt }: { answer: Answer; name: string; prompt: string } = $props();
  const at = shownStep();
  const status = $derived(
    {
      queued: 'waiting for its turn',
      loading: 'loading the model',
      generating: 'generating',
      stopped: 'stopped',
      failed: 'failed',
      done: answer.runStep ? `step ${integer(at(answer.runStep))}` : '',
    }[answer.status],
  );
</script>

<article class={answer.model} aria-label={name} aria-busy={isPending(answer)}>
  <p class="small"><b>{name}</b> <span class="muted">{status}</span></p>
  <p class={['text', { generating: answer.status === 'generating' }]}>{#if prompt !== ''}<b>{prompt}</b>{/if}{answer.text}</p>
  {#if answer.status === 'done' && answer.text === ''}<p class="muted small">The model ended its text at once.</p>{/if}
  {#if answer.note !== ''}<p class={['small note', { failed: answer.status === 'failed' }]}><Message text={answer.note} /></p>{/if}
</article>

<style>
  article {
    display: grid;
    align-content: start;
    gap: var(--s1);
    padding-left: var(--s3);
    border-left: 2px solid var(--line-strong);
    overflow-wrap: anywhere;
  }
  .trained {
    border-color: var(--training);
  }
  .trained .small b {
    color: var(--training);
  }
  b {
    font-weight: 600;
  }
  .muted {
    margin-left: var(--s1);
  }
  .text {
    min-height: 1.5em;
    font-variant-numeric: normal;
    white-space: pre-wrap;
  }
  .generating::after {
    display: inline-block;
    width: 0.45em;
    height: 1em;
    margin-left: 2px;
    background: var(--training);
    vertical-align: text-bottom;
    animation: blink 1s steps(2, jump-none) infinite;
    content: '';
  }
  @keyframes blink {
    to {
      opacity: 0.2;
    }
  }
  .note {
    color: var(--muted);
  }
  .failed {
    color: var(--problem);
  }
</style>

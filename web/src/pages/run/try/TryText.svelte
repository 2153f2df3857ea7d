<script lang="ts">
  import { untrack } from 'svelte';
  import { integer } from '../../../../../src/util/format.ts';
  import NumberInput from '../../../design/NumberInput.svelte';
  import Answer from './Answer.svelte';
  import { Conversation, type Model } from './conversation.svelte.ts';
  import { kept } from './kept.ts';

  /** A prompt box or chat that shows the base and the trained model side by side. */
  const { run, isChat, example, isPretrained, isTrained }: { run: string; isChat: boolean; example: string; isPretrained: boolean; isTrained: boolean } = $props();
  /** The limits of the route. Its schema is not imported, because zod would double the page's size. */
  const MAX_CHARACTERS = 16_000;
  const MAX_TOKENS = 1_024;
  const conversation = kept('conversation', () => new Conversation(untrack(() => example)));
  const names = $derived({ base: isPretrained ? 'Base model' : 'Before training', trained: 'Trained model' });
  const models = $derived<readonly Model[]>(!isTrained ? ['base'] : conversation.compares ? ['base', 'trained'] : ['trained']);
  // `maxlength` would silently cut off the end of a pasted text.
  const isTooLong = $derived(conversation.prompt.length > MAX_CHARACTERS);
  let form: HTMLFormElement;
  let options: HTMLDetailsElement;

  async function send(event: SubmitEvent) {
    event.preventDefault();
    if (conversation.isBusy || isTooLong || conversation.prompt.trim() === '') return;
    const sent = conversation.prompt;
    if (isChat) conversation.prompt = '';
    await conversation.send(run, sent, models, isChat);
    const hasFailed = conversation.turns.at(-1)?.answers.every(({ status }) => status === 'failed');
    if (hasFailed && conversation.prompt === '') conversation.prompt = sent;
  }

  function sendOnEnter(event: KeyboardEvent) {
    if (event.key !== 'Enter' || event.shiftKey || event.isComposing) return;
    event.preventDefault();
    form.requestSubmit();
  }
</script>

{#snippet turns()}
  <div class={['turns', { empty: conversation.turns.length === 0 }]} role="log" aria-label="Answers">
    {#each conversation.turns as turn (turn)}
      {#if isChat}<p class="question"><span class="hidden-text">You: </span>{turn.prompt}</p>{/if}
      <div class="answers">
        {#each turn.answers as answer (answer.model)}<Answer {answer} name={names[answer.model]} prompt={isChat ? '' : turn.prompt} />{/each}
      </div>
    {/each}
  </div>
{/snippet}

{#if isChat}{@render turns()}{/if}
<form bind:this={form} onsubmit={send} oninvalidcapture={() => (options.open = true)}>
  <div class="compose">
    <textarea
      class="field"
      rows="2"
      aria-label={isChat ? 'Message' : 'Prompt'}
      placeholder={isChat ? 'Write a message' : 'Write the beginning of a text'}
      bind:value={conversation.prompt}
      onkeydown={sendOnEnter}
    ></textarea>
    {#if conversation.isBusy}
      <button type="button" class="button" onclick={() => conversation.stop()} aria-label="Stop generating">Stop</button>
    {:else}
      <button class="button primary">Send</button>
    {/if}
  </div>
  {#if isTooLong}
    <strong class="small" role="alert">This text has {integer(conversation.prompt.length)} characters. Shorten it to {integer(MAX_CHARACTERS)}.</strong>
  {/if}
  <div class="options small">
    {#if isTrained}<label class="check"><input type="checkbox" bind:checked={conversation.compares} />Compare with the {isPretrained ? 'base' : 'untrained'} model</label>{/if}
    {#if isChat && conversation.turns.length > 0}<button type="button" class="quiet" onclick={() => conversation.clear()}>New chat</button>{/if}
    <details bind:this={options}>
      <summary>Sampling settings</summary>
      <div class="form-row">
        <NumberInput label="Temperature" min={0} max={2} required bind:value={conversation.settings.temperature} />
        <NumberInput label="Max new tokens" min={1} max={MAX_TOKENS} isWhole required bind:value={conversation.settings.maxTokens} />
        {#if isChat}<label class="form-field system">System prompt<input class="field" maxlength={MAX_CHARACTERS} bind:value={conversation.settings.system} /></label>{/if}
      </div>
    </details>
  </div>
</form>
{#if !isChat}{@render turns()}{/if}

<style>
  .turns {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s4);
  }
  /* An empty live region stays in the accessibility tree, and takes no row of the layout. */
  .empty {
    position: absolute;
  }
  .question {
    justify-self: end;
    max-width: min(40rem, 90%);
    padding: var(--s2) var(--s4);
    border-radius: calc(2 * var(--radius));
    background: var(--wash);
    overflow-wrap: anywhere;
    white-space: pre-wrap;
  }
  .answers {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(16rem, 100%), 1fr));
    gap: var(--s4) var(--s5);
  }
  .compose {
    display: flex;
    align-items: end;
    gap: var(--s2);
  }
  textarea {
    flex: 1;
    min-width: 0;
    max-height: 16rem;
    padding: 0.35rem var(--s3);
    field-sizing: content;
    resize: none;
  }
  .compose button {
    justify-content: center;
    min-width: 4.5rem;
  }
  .options {
    display: flex;
    flex-wrap: wrap;
    align-items: baseline;
    gap: 0 var(--s4);
    margin-top: var(--s2);
    color: var(--muted);
  }
  .check {
    padding: var(--s1) 0;
    cursor: pointer;
  }
  .check input {
    margin: 0 var(--s2) 0 0;
    vertical-align: -2px;
  }
  summary {
    padding: var(--s1) 0;
    cursor: pointer;
  }
  details[open] {
    flex-basis: 100%;
  }
  .form-row .system {
    flex: 1 1 14rem;
  }
  .form-row .system .field {
    max-width: none;
  }
</style>

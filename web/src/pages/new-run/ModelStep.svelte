<script lang="ts">
  import Choice from '../../design/Choice.svelte';
  import Cards from './Cards.svelte';
  import FieldError from './FieldError.svelte';
  import { CLASSIFIER_BASES, type NewRunForm, SUGGESTED_BASES } from './form.svelte.ts';

  /** Chooses a base model to fine-tune, or the size of a new model. */
  const { form }: { form: NewRunForm } = $props();
  const { entries } = $derived(form);
  const STARTS = [
    { value: 'base', name: 'Fine-tune a base model' },
    { value: 'new', name: 'Train a new model' },
  ] as const;
  const SIZES = [
    { id: 'small', name: 'Small', note: '1 M parameters · minutes on a CPU' },
    { id: 'medium', name: 'Medium', note: '11 M parameters · hours on a CPU' },
    { id: 'large', name: 'Large', note: '86 M parameters · needs GPUs' },
  ] as const;
  const classifier = $derived(form.draft?.classifier);
  const baseKey = $derived(classifier === 'text' ? 'textBase' : classifier === 'images' ? 'imageBase' : 'base');
  const startKey = $derived(classifier === 'images' ? 'imageStart' : 'start');
  const bases = $derived([
    ...(classifier === undefined ? SUGGESTED_BASES : CLASSIFIER_BASES[classifier]),
    ...(form.stored.data?.entries ?? [])
      .filter(({ kind }) => kind === 'model')
      .map(({ folder, name }) => ({ id: `${folder}/${name}`, name, note: form.isTenant ? 'On this server' : 'On this host' })),
    { id: '', name: 'Another model', note: 'From the Hugging Face Hub' },
  ]);
</script>

{#snippet newModel()}
  <p>
    A new {form.draft?.file.includes('architecture: cnn') ? 'convolutional network' : 'multilayer perceptron'} is trained on
    {form.draft?.kind === 'table' ? 'this table' : 'these images'}. To resize it, edit the run file.
  </p>
{/snippet}

{#if !form.isLanguage && classifier === undefined}
  {@render newModel()}
{:else}
  {#if classifier === 'text'}
    <p>A pretrained model reads the texts, and learns to predict their labels.</p>
  {:else}
    <Choice label="Starting point" options={STARTS} value={entries[startKey]} choose={(start) => (entries[startKey] = start)} />
  {/if}
  {#if form.base === undefined && classifier === 'images'}
    {@render newModel()}
  {:else if form.base === undefined}
    <Cards label="Model size" options={SIZES} bind:value={entries.size} />
    <p class="small muted">A Llama model with its own tokenizer, trained from scratch on plain text.</p>
  {:else}
    <div class="bases"><Cards label="Base model" options={bases} bind:value={entries[baseKey]} /></div>
    {#if entries[baseKey] === ''}
      <label class="other">
        Model name or URL
        <!-- Read on change, so that no half-typed name is downloaded. -->
        <input class="field" placeholder={form.exampleBase} spellcheck="false" value={entries.otherBase} onchange={({ currentTarget }) => (entries.otherBase = currentTarget.value)} />
      </label>
    {/if}
    <label class="lora">
      <input type="checkbox" bind:checked={entries.lora} />
      <span>Train LoRA adapters <span class="muted">instead of all weights: less memory and traffic</span></span>
    </label>
    <p class="small muted">The {form.isTenant ? 'server' : 'host'} downloads a Hub model once, when it first reads your data.</p>
  {/if}
{/if}
<FieldError problem={form.problemAt('model')} />

<style>
  .bases {
    display: contents;
    --card-width: 16rem;
  }
  .other {
    display: grid;
    gap: var(--s1);
    font-weight: 500;
  }
  .lora {
    display: flex;
    gap: var(--s3);
  }
  .lora input {
    flex: none;
    width: 1rem;
    height: 1rem;
    margin: 0.2rem 0 0;
    accent-color: var(--training);
  }
</style>

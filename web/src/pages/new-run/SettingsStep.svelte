<script lang="ts">
  import NumberInput from '../../design/NumberInput.svelte';
  import FieldError from './FieldError.svelte';
  import type { NewRunForm, Setting } from './form.svelte.ts';

  /** The run's name and hyperparameters. An empty field shows its default. */
  const { form }: { form: NewRunForm } = $props();
  const SETTINGS: readonly (readonly [Setting, string])[] = $derived([
    ['epochs', 'Epochs'],
    ['steps', 'Steps'],
    ['islands', form.isTenant ? 'Machines, at most' : 'Islands'],
    ['batch', 'Batch size'],
    ['context', 'Context length'],
    ['learningRate', 'Learning rate'],
  ]);
  function defaultOf(key: Setting): number | undefined {
    if (key === 'epochs') return form.epochs;
    if (key === 'steps') return form.totalSteps;
    const { settings, order } = form.preview ?? {};
    // The server divides a shared job among the islands that it gets.
    return key === 'islands' && order?.islands !== settings?.islands ? undefined : settings?.[key];
  }
  const placeholderOf = (value: number | undefined): string => (value === undefined ? 'auto' : String(Number(value < 1 ? value.toPrecision(2) : value.toFixed(1))));
</script>

<div class="fields">
  <label class="form-field name">{form.isTenant ? 'Job' : 'Run'} name <input class="field" maxlength="100" placeholder={form.defaultName} spellcheck="false" bind:value={form.entries.name} /></label>
  {#each SETTINGS.filter(([key]) => form.isLanguage || key !== 'context') as [key, label] (key)}
    {const isWhole = $derived(key !== 'learningRate' && key !== 'epochs')}
    <NumberInput {label} {isWhole} min={isWhole ? 1 : 0} placeholder={placeholderOf(defaultOf(key))} bind:value={form.entries[key]} />
  {/each}
</div>
<p class="small muted">
  Empty fields are chosen to suit the data. Steps are the total of all {form.isTenant ? 'machines' : 'islands'}, and each step trains one batch. If epochs and steps are both set, the shorter applies.
  {#if !form.isTenant && form.entries.name.trim() !== '' && form.entries.name.trim() !== form.name}The run will be named <b>{form.name}</b>.{/if}
  {#if form.runNames.includes(form.name)}A run named {form.name} exists. If it has ended, it is kept under a numbered name.{/if}
</p>
<FieldError problem={form.problemAt('settings')} />

<style>
  .fields {
    display: grid;
    grid-template-columns: repeat(3, minmax(0, 1fr));
    gap: var(--s3) var(--s4);
  }
  .name {
    grid-column: 1 / -1;
  }
  .fields :global(input::placeholder) {
    color: var(--muted);
    font-weight: 400;
  }
  @media (max-width: 34rem) {
    .fields {
      grid-template-columns: repeat(2, minmax(0, 1fr));
    }
  }
</style>

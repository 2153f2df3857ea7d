<script lang="ts">
  import { untrack } from 'svelte';
  import type { InputColumn } from '../../../../../src/api/schemas/inference.ts';
  import { kept } from './kept.ts';
  import Prediction from './Prediction.svelte';
  import { Predicted } from './prediction.svelte.ts';

  /** A form with one field for each input column of a table. */
  const { run, columns, isReady }: { run: string; columns: readonly InputColumn[]; isReady: boolean } = $props();
  const predicted = kept('row prediction', () => new Predicted());
  const cells = kept('row', () => {
    const empty = $state(untrack(() => columns).map(() => ''));
    return empty;
  });

  function predict(event: SubmitEvent) {
    event.preventDefault();
    predicted.load(run, { row: Object.fromEntries(columns.map(({ name }, i) => [name, cells[i]!])) });
  }

  const hintOf = ({ kind, mean }: InputColumn): string =>
    kind === 'date' ? 'YYYY-MM-DD' : mean === null ? '' : `mean ${Number(mean.toPrecision(4))}`;
</script>

<div class="row">
  <!-- A prediction is cleared with the first edit, so that it never stands next to other values. -->
  <form onsubmit={predict} oninput={() => predicted.reset()}>
    <div class="fields">
      {#each columns as column, at (column.name)}
        <label class={{ wide: column.kind === 'text' }}>
          <span class="muted small">{column.name}</span>
          {#if column.kind === 'category'}
            <select class="field" bind:value={cells[at]}>
              <option value="">(missing)</option>
              {#each column.values as value, i (i)}<option {value}>{value}</option>{/each}
            </select>
          {:else if column.kind === 'text'}
            <textarea class="field" rows="4" bind:value={cells[at]} maxlength="1000"></textarea>
          {:else}
            <input class="field" bind:value={cells[at]} maxlength="1000" autocomplete="off" placeholder={hintOf(column)} />
          {/if}
        </label>
      {/each}
    </div>
    <button class="button primary" disabled={!isReady}>Predict</button>
  </form>
  <Prediction {predicted} hint={columns[0]?.kind === 'text' ? 'Enter a text.' : 'Enter a row. An empty field counts as a missing value.'} />
</div>

<style>
  .row {
    display: grid;
    grid-template-columns: minmax(0, 1.6fr) minmax(0, 1fr);
    gap: var(--s5) var(--s6);
  }
  .fields {
    display: grid;
    grid-template-columns: repeat(auto-fill, minmax(8rem, 1fr));
    align-items: end;
    gap: var(--s3);
    max-height: 22rem;
    /* Leaves room for focus rings inside the scrolling area. */
    margin: -4px -4px var(--s3);
    padding: 4px;
    overflow-y: auto;
  }
  label {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s1);
    overflow-wrap: anywhere;
  }
  .wide {
    grid-column: 1 / -1;
  }
  textarea {
    height: auto;
    padding-block: var(--s2);
    resize: vertical;
  }
  @media (max-width: 56rem) {
    .row {
      grid-template-columns: minmax(0, 1fr);
    }
  }
</style>

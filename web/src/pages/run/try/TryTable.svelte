<script lang="ts">
  import { shownStep } from '../../../data/shown-step.ts';
  import type { TablePrediction } from '../../../../../src/api/schemas/inference.ts';
  import { MAX_TABLE_BYTES } from '../../../../../src/api/schemas/table-limits.ts';
  import { count, integer } from '../../../../../src/util/format.ts';
  import { save } from '../../../charts/export.ts';
  import { ApiError, queryOf, request, runPath } from '../../../data/api.ts';
  import Scroll from '../../../design/Scroll.svelte';
  import DropZone from './DropZone.svelte';
  import { kept } from './kept.ts';

  /** Predicts every row of a spreadsheet: upload, preview and download. */
  const { run, isReady }: { run: string; isReady: boolean } = $props();
  const at = shownStep();
  const last = kept<{ name?: string; result?: TablePrediction | undefined }>('table', () => ({}));
  let name = $state(last.name ?? '');
  let result = $state.raw(last.result);
  $effect(() => void Object.assign(last, { name, result }));
  let error = $state<string>();
  let isBusy = $state(false);
  let pending = new AbortController();

  async function predict(file: File) {
    pending.abort();
    pending = new AbortController();
    const { signal } = pending;
    [name, result, error, isBusy] = [file.name, undefined, undefined, false];
    if (file.size > MAX_TABLE_BYTES) {
      error = `${name} is larger than ${MAX_TABLE_BYTES / 2 ** 20} MiB. Split or compress it, or use the command heliotrope predict.`;
      return;
    }
    isBusy = true;
    try {
      const response = await request(runPath(run, 'predict-table') + queryOf({ name }), {
        method: 'POST',
        headers: { 'content-type': 'application/octet-stream' },
        body: file,
        signal,
      });
      result = (await response.json()) as TablePrediction;
    } catch (thrown) {
      if (signal.aborted) return;
      const { status = 0, detail = '', remedy = '' } = thrown instanceof ApiError ? thrown.problem : {};
      error = status === 0 ? 'The upload failed: the host is not responding, or the file cannot be read.' : `${detail} ${remedy}`;
    } finally {
      if (!signal.aborted) isBusy = false;
    }
  }

  /** Without a byte order mark, Excel does not read the file as UTF-8. */
  const download = (csv: string): void =>
    save(`${name.replace(/(\.[a-z]+)?(\.gz|\.zst)?$/i, '')}-predictions.csv`, new Blob(['\ufeff', csv], { type: 'text/csv' }));
</script>

<div class="table">
  <DropZone disabled={!isReady} onfile={predict}>
    <span>Drop a spreadsheet here, or choose a file</span>
    <span class="small">CSV, TSV, xlsx, Parquet or JSON. It is sent to the host, which does not keep it.</span>
  </DropZone>
  <div role="status" aria-label="Spreadsheet result" aria-busy={isBusy}>
    {#if isBusy}
      <p class="muted">Predicting the rows of {name} …</p>
    {:else if error !== undefined}
      <p class="error">{error}</p>
    {:else if result !== undefined}
      {const { runStep, rows, predicted, warned, notices, csv } = $derived(result)}
      <div class="summary">
        <p>
          <b>{integer(predicted)} of {count(rows, 'row')} predicted</b> in {name}, by the model of step {integer(at(runStep))}.
          {#if warned > 0}{count(warned, 'row')} {warned === 1 ? 'has' : 'have'} a warning.{/if}
        </p>
        <button class="button primary" onclick={() => download(csv)}>Download CSV</button>
      </div>
      {#each notices as notice, i (i)}<p class="muted small">{notice}</p>{/each}
    {/if}
  </div>
  {#if result !== undefined}
    {const { columns, rows } = $derived(result.preview)}
    <Scroll label="Preview of the spreadsheet">
      <table>
        <thead><tr>{#each columns as column, i (i)}<th scope="col">{column}</th>{/each}</tr></thead>
        <tbody>
          {#each rows as row, i (i)}<tr>{#each row as cell, j (j)}<td>{cell}</td>{/each}</tr>{/each}
        </tbody>
      </table>
    </Scroll>
    {#if result.rows > rows.length}<p class="muted small">The first {rows.length} rows. The download has all rows and columns.</p>{/if}
  {/if}
</div>

<style>
  .table {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s3);
  }
  .summary {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    justify-content: space-between;
    gap: var(--s3);
  }
  p {
    max-width: none;
    overflow-wrap: anywhere;
  }
  .error {
    color: var(--problem);
  }
  th,
  td {
    white-space: nowrap;
  }
</style>

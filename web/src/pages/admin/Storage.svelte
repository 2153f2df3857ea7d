<script lang="ts">
  import type { DiskReport } from '../../../../src/api/schemas/operations.ts';
  import { bytes } from '../../../../src/util/format.ts';
  import { Resource } from '../../data/resource.svelte.ts';
  import ErrorAlert from '../../design/ErrorAlert.svelte';
  import Bar from './Bar.svelte';

  /** The server's disk usage. It is loaded once, because the server measures every folder. */
  const WARNINGS = { ok: '', low: 'The disk is nearly full.', full: 'The disk is full, so no job starts.' } as const;
  const disk = new Resource<DiskReport>();
  disk.load('/v1/operator/disk');

  const partsOf = ({ totalBytes, freeBytes, uploadBytes, resultBytes, cacheBytes }: DiskReport) => ({
    Uploads: uploadBytes,
    Results: resultBytes,
    'Hub downloads': cacheBytes,
    'Other files': Math.max(0, totalBytes - freeBytes - uploadBytes - resultBytes - cacheBytes),
  });
</script>

<h1>Storage</h1>
{#if disk.problem !== undefined}<ErrorAlert problem={disk.problem} />{/if}
{#if disk.data !== undefined}
  {const { state, totalBytes, freeBytes } = $derived(disk.data)}
  {const users = $derived(disk.data.tenants.filter(({ uploadBytes, resultBytes }) => uploadBytes + resultBytes > 0))}
  {#if totalBytes > 0}
    <div>
      <p><b>{WARNINGS[state]}</b> {bytes(freeBytes)} of {bytes(totalBytes)} are free.</p>
      <Bar used={totalBytes - freeBytes} total={totalBytes} isProblem={state !== 'ok'} />
    </div>
  {/if}
  <div class="admin-tiles">
    {#each Object.entries(partsOf(disk.data)) as [label, size] (label)}<div><span class="small muted">{label}</span> <b>{bytes(size)}</b></div>{/each}
  </div>
  <section aria-label="By person">
    <h2>By person</h2>
    {#if users.length === 0}
      <p class="muted">Nobody has stored anything yet.</p>
    {:else}
      <p class="muted">To free space, open a person's page and delete ended jobs, or the account.</p>
      <table class="admin-table">
        <thead><tr><th scope="col">Name</th><th scope="col" class="number">Uploads</th><th scope="col" class="number">Results</th></tr></thead>
        <tbody>
          {#each users as { id, name, displayName, uploadBytes, resultBytes } (id)}
            <tr><td><a href="/admin/people/{name}">{displayName}</a></td><td class="number">{bytes(uploadBytes)}</td><td class="number">{bytes(resultBytes)}</td></tr>
          {/each}
        </tbody>
      </table>
    {/if}
  </section>
{/if}

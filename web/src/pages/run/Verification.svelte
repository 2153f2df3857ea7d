<script lang="ts">
  import type { RunVerification } from '../../../../src/market/server/schema.ts';
  import { integer } from '../../charts/curves.ts';
  import Message from '../../design/Message.svelte';
  import Scroll from '../../design/Scroll.svelte';

  /** Whether the work of the run's rented islands is verified, and the result of each. */
  const { run, verification }: { run: string; verification: RunVerification } = $props();
  const { whyNot, islands } = $derived(verification);
  const MAX_ROWS = 50;
  const METHODS = { steps: 'by steps', rounds: 'by rounds', none: 'no' } as const;
  const refuted = $derived(islands.filter((each) => each.refuted !== null));
  const shown = $derived([...refuted, ...islands.filter((each) => each.refuted === null)].slice(0, MAX_ROWS));
</script>

<section>
  <h2>Verification</h2>
  <p>
    {#if whyNot !== null}
      <b>The work of rented islands is not verified:</b> <Message text={whyNot.replace(/\.?$/, '.')} />
    {:else}
      The host recomputes random samples of the rented islands’ work before it is paid.
      {#if islands.length === 0}There is no result yet.{/if}
    {/if}
  </p>
  {#if islands.length > 0}
    <Scroll label="Table of verification results by island">
      <table>
        <thead>
          <tr>
            <th scope="col">Island</th>
            <th scope="col">Verified</th>
            <th scope="col" class="number">Checks passed</th>
            <th scope="col" class="number">Pending</th>
            <th scope="col" class="number" title="Tokens that are not paid, because challenges were not answered">Forfeited tokens</th>
          </tr>
        </thead>
        <tbody>
          {#each shown as { island, key, method, reason, passed, pending, forfeitedTokens, refuted } (key)}
            <tr>
              <td><a href="/runs/{encodeURIComponent(run)}/islands/{encodeURIComponent(island)}">{island}</a></td>
              <td>{#if refuted !== null}<b>failed</b>{:else}{METHODS[method]}{reason === undefined ? '' : `: ${reason}`}{/if}</td>
              <td class="number">{method === 'none' ? '–' : integer(passed)}</td>
              {#each [pending, forfeitedTokens] as value, i (i)}
                <td class="number">{method === 'steps' && refuted === null ? integer(value) : '–'}</td>
              {/each}
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
    {#if islands.length > MAX_ROWS}<p class="muted small">Showing {MAX_ROWS} of {integer(islands.length)} islands.</p>{/if}
    {#each refuted.slice(0, MAX_ROWS) as { island, key, refuted: evidence } (key)}
      <p class="small evidence"><b>{island} is not paid for its held work.</b> {evidence}</p>
    {/each}
  {/if}
</section>

<style>
  .evidence {
    margin-top: var(--s2);
    overflow-wrap: anywhere;
  }
</style>

<script lang="ts">
  import { shareTexts } from '../data/share.ts';
  import type { PublicRun } from '../../../src/api/schemas/public-run.ts';
  import { compact, UNITS } from '../charts/curves.ts';

  const { view }: { view: PublicRun } = $props();
  const { contributors, otherTokens } = $derived(view);
  const shares = $derived(shareTexts([...contributors.map(({ tokens }) => tokens), otherTokens]));
</script>

{#snippet amounts(tokens: number, share: string)}
  <td class="number">{compact(tokens)}</td><td class="number">{share}</td>
{/snippet}

<div>
  <h2>Contributors</h2>
  {#if contributors.length === 0}
    <p class="muted">{view.tokens === null ? 'Contributions are not available for this run right now.' : 'Contributors appear with the first merge.'}</p>
  {:else}
    <table>
      <thead><tr><th scope="col">Name</th><th scope="col" class="number">{UNITS[view.unit]} merged</th><th scope="col" class="number">Share</th></tr></thead>
      <tbody>
        {#each contributors as { name, region, tokens }, i (i)}
          <tr>
            <td class="name">
              {#if name === null}<span class="muted">Anonymous</span>{:else}<bdi>{name}</bdi>{/if}
              {#if region !== null}<bdi class="muted small">{region}</bdi>{/if}
            </td>
            {@render amounts(tokens, shares[i]!)}
          </tr>
        {/each}
        {#if otherTokens > 0}<tr><td class="muted">All others</td>{@render amounts(otherTokens, shares.at(-1)!)}</tr>{/if}
      </tbody>
    </table>
    <p class="muted small">Contributors choose their own names, and are anonymous unless they give one.</p>
  {/if}
</div>

<style>
  p,
  table {
    margin-top: var(--s2);
  }
  .name {
    /* Stacked combining marks must not cover other rows. */
    overflow: hidden;
    overflow-wrap: anywhere;
  }
  bdi:first-child {
    margin-right: var(--s1);
  }
</style>

<script lang="ts">
  import type { Quality } from '../../../src/energy/figure.ts';
  import QualityBadge from './QualityBadge.svelte';

  /** A row of key metrics, each with an optional note and data quality. */
  const {
    figures,
  }: {
    figures: readonly { name: string; value: string; note?: string | undefined; quality?: Quality | undefined }[];
  } = $props();
</script>

<dl>
  {#each figures as { name, value, note, quality } (name)}
    <div>
      <dt>{name}</dt>
      <dd class="value" data-figure={name}>{value}</dd>
      {#if note !== undefined || quality !== undefined}
        <dd class="note">{#if quality !== undefined}<QualityBadge {quality} />{/if}{note ?? ''}</dd>
      {/if}
    </div>
  {/each}
</dl>

<style>
  dl {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(9.5rem, 1fr));
    gap: var(--s5);
  }
  dt {
    color: var(--muted);
    font-size: var(--small);
  }
  .value {
    font-size: var(--figure);
    font-weight: 500;
    line-height: 1.3;
    letter-spacing: -0.012em;
    white-space: nowrap;
  }
  .note {
    display: flex;
    flex-wrap: wrap;
    gap: 0 var(--s2);
    color: var(--muted);
    font-size: var(--small);
    line-height: 1.4;
  }
</style>

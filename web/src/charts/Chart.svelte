<script lang="ts">
  import type { Snippet } from 'svelte';
  import { simulated } from '../data/simulated.svelte.ts';
  import Icon from '../design/Icon.svelte';
  import Scroll from '../design/Scroll.svelte';
  import { type Column, csvOf, type Key, pngOf, save } from './export.ts';

  /** The frame around every chart: title, text alternative, legend, table view, and CSV and PNG downloads. */
  const {
    title,
    description,
    keys = [],
    columns,
    heading,
    tools,
    beside,
    children,
  }: {
    title: string;
    /** A one-sentence text alternative for screen readers. */
    description: string;
    keys?: readonly Key[];
    columns: readonly Column[];
    /** Replaces the title. */
    heading?: Snippet;
    tools?: Snippet;
    /** A side panel. */
    beside?: Snippet;
    children: Snippet;
  } = $props();

  const ROWS = 24;
  let figure: HTMLElement;
  let open = $state(false);
  const file = $derived(title.toLowerCase().replaceAll(/[^a-z0-9]+/g, '-') + (simulated.any ? '-simulated' : ''));
  const length = $derived(Math.max(0, ...columns.map(({ values }) => values.length)));
  const rows = $derived(
    length <= ROWS
      ? Array.from({ length }, (_, i) => i)
      : Array.from({ length: ROWS }, (_, i) => Math.round((i * (length - 1)) / (ROWS - 1))),
  );

  async function picture() {
    const canvas = figure.querySelector('canvas');
    if (canvas !== null) save(`${file}.png`, await pngOf(canvas, title, keys, simulated.notices));
  }

  const shown = ({ values, format }: Column, i: number): string => {
    const value = values[i];
    if (value === null || value === undefined) return '–';
    return typeof value === 'number' && format !== undefined ? format(value) : String(value);
  };
</script>

<figure bind:this={figure} aria-label={title}>
  <figcaption>
    {#if heading === undefined}<h2>{title}</h2>{:else}{@render heading()}{/if}
    <div class="tools">
      <button type="button" class="quiet" aria-expanded={open} onclick={() => (open = !open)}><Icon name="table" /><span>Table</span></button>
      <button type="button" class="quiet" onclick={() => save(`${file}.csv`, new Blob([csvOf(columns, simulated.notices)], { type: 'text/csv' }))}>
        <Icon name="download" /><span>CSV</span></button
      >
      <button type="button" class="quiet" onclick={picture}><Icon name="image" /><span>PNG</span></button>
    </div>
  </figcaption>
  {#if tools !== undefined}<div class="controls">{@render tools()}</div>{/if}
  <div class={{ beside: beside !== undefined }}>
    <div role="img" aria-label={description}>{@render children()}</div>
    {@render beside?.()}
  </div>
  {#if keys.length > 0}
    <ul class="keys">
      {#each keys as key (key.name)}
        <li>
          <svg width="16" height="10" viewBox="0 0 16 10" aria-hidden="true" color="var(--{key.color})" class={key.shape ?? 'line'}>
            {#if key.shape === 'area'}<path d="M0 1h16v8H0z" />{:else if key.shape !== 'mark'}<path d="M0 5h16" />{/if}
            {#if key.shape === 'dots'}<circle cx="8" cy="5" r="3" />{/if}
            {#if key.shape === 'mark'}<circle cx="8" cy="5" r="4.5" />{/if}
          </svg>{key.name}
        </li>
      {/each}
    </ul>
  {/if}
  {#if open}
    <Scroll label="{title}, as a table">
      <table>
        <caption class="hidden-text">{title}{length > ROWS ? `: ${ROWS} of ${length} rows; the CSV has all rows` : ''}</caption>
        <thead><tr>{#each columns as { name } (name)}<th class="number" scope="col">{name}</th>{/each}</tr></thead>
        <tbody>
          {#each rows as i (i)}
            <tr>{#each columns as column (column.name)}<td class="number">{shown(column, i)}</td>{/each}</tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  {/if}
</figure>

<style>
  figure {
    min-width: 0;
  }
  figcaption {
    display: flex;
    flex-wrap: wrap;
    align-items: baseline;
    justify-content: space-between;
    gap: 0 var(--s4);
  }
  .tools {
    display: flex;
    margin-right: calc(-1 * var(--s2));
  }
  @media (max-width: 40rem) {
    figcaption {
      flex-wrap: nowrap;
    }
    .tools span {
      position: absolute;
      overflow: hidden;
      width: 1px;
      height: 1px;
      clip-path: inset(50%);
    }
  }
  .controls {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: var(--s2) var(--s5);
    margin: var(--s1) 0 var(--s3);
  }
  .beside {
    display: grid;
    grid-template-columns: minmax(0, 1fr) 13.5rem;
    gap: var(--s5);
  }
  @media (max-width: 56rem) {
    .beside {
      grid-template-columns: minmax(0, 1fr);
      gap: var(--s2);
    }
  }
  .keys {
    display: flex;
    flex-wrap: wrap;
    gap: var(--s1) var(--s4);
    margin-top: var(--s2);
    color: var(--muted);
    font-size: var(--small);
  }
  li {
    display: flex;
    align-items: center;
    gap: 0.45em;
  }
  svg path {
    stroke: currentColor;
    stroke-width: 2.4;
  }
  svg circle {
    fill: currentColor;
  }
  .area path {
    fill: currentColor;
    stroke: none;
  }
  .faint {
    opacity: 0.4;
  }
  .dashed path {
    stroke-dasharray: 4 2.5;
  }
  table {
    margin-top: var(--s3);
    font-size: var(--small);
  }
</style>

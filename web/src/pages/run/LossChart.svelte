<script lang="ts">
  import { lossFigure } from '../../../../src/util/format.ts';
  import { progressIn, stepScaleOf } from '../../../../src/api/schemas/progress.ts';
  import type { Curve } from '../../../../src/api/schemas/history.ts';
  import type { Run } from '../../../../src/api/schemas/runs.ts';
  import Chart from '../../charts/Chart.svelte';
  import { X_AXES, selectXAxis, xAxesOf, canBeAxis, pick, plottedRows, smooth, integer } from '../../charts/curves.ts';
  import Lines, { type Line } from '../../charts/Lines.svelte';
  import { router } from '../../data/router.svelte.ts';
  import Choice from '../../design/Choice.svelte';
  import { isOver } from '../../design/states.ts';

  /** The loss plotted against steps, tokens, time, energy, emissions or cost. */
  const { curve, run }: { curve: Curve; run: Run } = $props();
  const { hasPerplexity: text, nextMergeStep } = $derived(run);

  const axes = $derived(xAxesOf(curve));
  const known = $derived(Object.fromEntries(X_AXES.map((axis) => [axis, canBeAxis(axes[axis].values(curve))])));
  const against = $derived(selectXAxis(curve, router.query.get('against')));
  const perplexity = $derived(text && router.query.get('as') === 'perplexity');
  const log = $derived(router.query.get('scale') === 'log');
  let strength = $state(0.5);
  let row = $state<number | null>(null);

  const axis = $derived(axes[against]);
  const rows = $derived(plottedRows(curve, axis.values(curve)));
  const x = $derived(pick(axis.values(curve), rows) as number[]);
  const shown = (values: readonly (number | null)[]) =>
    pick(values, rows).map((value) => (value === null || !perplexity ? value : Math.exp(value)));
  const raw = $derived(shown(curve.loss));
  const validation = $derived(shown(curve.validationLoss));
  const lines = $derived<readonly Line[]>([
    { name: 'Training, raw', values: raw, color: 'training', shape: 'faint' },
    { name: 'Training, smoothed', values: smooth(raw, strength), color: 'training' },
    { name: run.isSingleMachine ? 'Validation' : 'Validation, merged model', values: validation, color: 'ink', shape: 'dots' },
  ]);
  const formatX = $derived((value: number) => axis.format(value, curve));
  const formatY = (value: number): string => String(Number(value.toPrecision(4)));
  const name = $derived(perplexity ? 'Perplexity' : 'Loss');

  const last = (values: readonly (number | null)[], from: number): number | null => {
    for (let i = from; i >= 0; i--) if (values[i] !== null && values[i] !== undefined) return values[i]!;
    return null;
  };
  const isAtCursor = $derived(row !== null && row < rows.length);
  const at = $derived(isAtCursor ? row! : rows.length - 1);
  const figure = (value: number | null) => (value === null ? '–' : lossFigure(value, value < 100 ? 3 : 1));
  const latestLoss = $derived(perplexity ? run.perplexity : run.validationLoss);
  const readings = $derived([
    [`Validation ${name.toLowerCase()}`, figure(isAtCursor ? last(validation, at) : latestLoss)],
    [`Training ${name.toLowerCase()}`, figure(last(lines[1]!.values, at))],
  ]);
  const spent = $derived.by(() => {
    // Without a cursor, the page's figures have the other totals.
    if (!isAtCursor) return [[axes.step.name, integer(progressIn(run).steps), 'step'] as const];
    // The curve's emissions are location-based, so they would contradict a page whose figure is marginal.
    return X_AXES.filter((one) => known[one] && !(one === 'carbon' && run.emissions?.method === 'marginal')).map((one) => {
      const value = last(axes[one].values(curve), rows[at] ?? -1);
      return [axes[one].name, value === null ? '–' : axes[one].format(value, curve), one] as const;
    });
  });
  const description = $derived.by(() => {
    const first = validation.find((value) => value !== null) ?? raw.find((value) => value !== null) ?? null;
    const end = last(validation, validation.length - 1) ?? last(raw, raw.length - 1);
    if (first === null || end === null || x.length === 0) return `${name} is not available yet.`;
    return `${name} went from ${figure(first)} to ${figure(end)} within ${formatX(x.at(-1)!)} (${axis.label}).`;
  });
  const columns = $derived([
    ...X_AXES.filter((one) => known[one]).map((one) => ({
      name: axes[one].label,
      values: pick(axes[one].values(curve), rows),
      format: (value: number) => axes[one].format(value, curve),
    })),
    ...lines.filter((_, i) => i !== 1).map(({ name: title, values }) => ({ name: title, values, format: formatY })),
  ]);
</script>

<Chart title="{name} vs. {axis.name.toLowerCase()}" {description} keys={lines} {columns}>
  {#snippet heading()}
    <div class="heading">
      <h2>{name} vs.</h2>
      <Choice
        label="X axis"
        value={against}
        options={X_AXES.map((value) => ({ value, name: axes[value].name.toLowerCase(), missing: known[value] ? undefined : axes[value].missing }))}
        choose={(value) => router.set({ against: value === 'step' ? null : value })}
      />
    </div>
  {/snippet}
  {#snippet tools()}
    <span class="fine">
      {#if text}
        <label><input type="checkbox" checked={perplexity} onchange={() => router.set({ as: perplexity ? null : 'perplexity' })} />Perplexity</label>
      {/if}
      <label><input type="checkbox" checked={log} onchange={() => router.set({ scale: log ? null : 'log' })} />Log scale</label>
      <label>Smoothing<input type="range" min="0" max="1" step="0.05" bind:value={strength} /></label>
    </span>
  {/snippet}
  {#snippet beside()}
    <div class="readings">
      <p>{isAtCursor ? 'At cursor' : isOver(run.state) ? 'Final' : 'Latest'}</p>
      <dl>
        {#each readings as [title, value] (title)}<div class="reading"><dt>{title}</dt><dd>{value}</dd></div>{/each}
        {#each spent as [title, value, one] (title)}<div class={{ chosen: one === against }}><dt>{title}</dt><dd>{value}</dd></div>{/each}
      </dl>
    </div>
  {/snippet}
  {#key against}<Lines {x} {lines} {log} {formatX} {formatY} height={340} group="run" over={(to) => (row = to)} />{/key}
</Chart>
{#if known.step !== true && nextMergeStep !== null && !run.isSingleMachine}
  <p class="muted first">The first merge is at step {stepScaleOf(run)(nextMergeStep)}. The merged model's validation loss and the steps axis are available from then on.</p>
{/if}

<style>
  .heading {
    display: flex;
    flex-wrap: wrap;
    align-items: baseline;
    gap: 0 var(--s4);
    font-size: var(--title);
    letter-spacing: -0.008em;
  }
  .fine {
    display: flex;
    flex-wrap: wrap;
    gap: var(--s2) var(--s4);
    color: var(--muted);
    font-size: var(--small);
  }
  label {
    display: inline-flex;
    align-items: center;
    gap: var(--s2);
    min-height: 1.5rem;
  }
  input {
    margin: 0;
    accent-color: var(--training);
  }
  input[type="range"] {
    width: 6rem;
  }
  .first {
    margin-top: var(--s2);
  }
  .readings {
    padding-top: var(--s3);
    font-size: var(--small);
  }
  .readings p {
    margin-bottom: var(--s1);
    font-weight: 600;
  }
  dl div {
    display: flex;
    justify-content: space-between;
    gap: var(--s2);
    padding: 0.3rem 0;
    border-top: 1px solid var(--line);
  }
  dt {
    color: var(--muted);
  }
  dd {
    font-weight: 500;
    white-space: nowrap;
  }
  .reading dd {
    font-size: var(--lead);
    line-height: 1.2;
  }
  .chosen dt {
    color: var(--training);
    font-weight: 600;
  }
  @media (max-width: 56rem) {
    dl {
      display: grid;
      grid-template-columns: repeat(auto-fit, minmax(8.5rem, 1fr));
      gap: 0 var(--s4);
    }
    .reading dd {
      font-size: inherit;
    }
  }
</style>

<script lang="ts">
  import Chart from './Chart.svelte';
  import { integer } from './curves.ts';
  import Lines, { type Line } from './Lines.svelte';

  /** Some quantities over the run's steps. */
  const {
    title,
    description,
    x,
    lines,
    height = 170,
    showsZero = true,
  }: { title: string; description: string; x: readonly number[]; lines: readonly Line[]; height?: number; showsZero?: boolean } = $props();

  const formatX = (step: number): string => (Number.isInteger(step) ? integer(step) : '');
  const formatY = (value: number): string => String(Number(value.toPrecision(3)));
  const fromZero = $derived(showsZero && lines.every(({ values }) => values.every((value) => value === null || value >= 0)));
  const columns = $derived([
    { name: 'step', values: x, format: formatX },
    ...lines.map(({ name, values }) => ({ name, values, format: formatY })),
  ]);
</script>

<Chart {title} {description} keys={lines} {columns}>
  <p class="muted small" aria-hidden="true">{description}</p>
  <Lines {x} {lines} {height} {fromZero} {formatX} {formatY} group="rl" />
</Chart>

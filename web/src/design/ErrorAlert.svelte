<script lang="ts">
  import type { Problem } from '../data/api.ts';
  import Fix from './Fix.svelte';
  import Icon from './Icon.svelte';
  import Message from './Message.svelte';

  /** An API error: what failed, why, and the suggested fix. */
  const { problem, main = false }: { problem: Problem; main?: boolean } = $props();
</script>

<section role="alert">
  <Icon name="problem" size={20} />
  <div>
    {#if main}<h1>{problem.title}</h1>{:else}<h2>{problem.title}</h2>{/if}
    {#if problem.detail !== problem.title}<p><Message text={problem.detail} /></p>{/if}
    {#if problem.remedy}<Fix text={problem.remedy} />{/if}
    {#if main && problem.status === 404}<p><a href="/">All runs</a></p>{/if}
    {#if problem.code}<p class="muted small">{problem.code}</p>{/if}
  </div>
</section>

<style>
  section {
    display: flex;
    gap: var(--s3);
    margin: var(--s5) 0;
  }
  h1 {
    font-size: var(--title);
    font-weight: 600;
    line-height: 1.3;
  }
  section > :global(svg) {
    margin-top: 0.2rem;
    color: var(--problem);
  }
  div {
    display: grid;
    justify-items: start;
    gap: var(--s2);
    max-width: 42rem;
  }
</style>

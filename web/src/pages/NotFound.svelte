<script lang="ts">
  import Headline from '../design/Headline.svelte';
</script>

<Headline text="Page not found." />
<p><a href="/">All runs</a></p>

<style>
  p {
    margin-top: var(--s4);
  }
</style>

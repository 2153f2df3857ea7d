<script lang="ts">
  import { router } from '../../data/router.svelte.ts';
  import Import from './people/Import.svelte';
  import List from './people/List.svelte';
  import Person from './people/Person.svelte';

  /** /admin/people is the list, /admin/people/NAME one account, and /admin/people?import the class list. */
  const name = router.parts[2];
</script>

{#if name !== undefined}<Person {name} />{:else if router.query.has('import')}<Import />{:else}<List />{/if}

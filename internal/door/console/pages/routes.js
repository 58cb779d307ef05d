// The addresses of the console: which page each shows, who may see it, and where it is in the navigation.
import { me, mayAdmin } from './api.js'
import { member } from './rights.js'

const all = () => true
const sees = () => !member()

// Pages with the same entry are its tabs. A page without a tab draws its own heading.
/** @type {{ address: string, entry: string, tab?: string, module: string, may: () => boolean }[]} */
const pages = [
  { address: 'safety', entry: 'Safety', module: 'safety', may: sees },
  { address: 'files', entry: 'Files', module: 'files', may: all },
  { address: 'people', entry: 'People', tab: 'People', module: 'people', may: mayAdmin },
  { address: 'sharing', entry: 'People', tab: 'Sharing', module: 'access', may: mayAdmin },
  { address: 'people/groups', entry: 'People', tab: 'Groups and policies', module: 'groups', may: mayAdmin },
  { address: 'sharing', entry: 'Sharing', tab: 'Sharing', module: 'access', may: member },
  { address: 'devices', entry: 'Devices', tab: 'Devices', module: 'devices', may: all },
  { address: 'storage/drives', entry: 'Storage', tab: 'Drives', module: 'drives', may: sees },
  { address: 'storage/volumes', entry: 'Storage', tab: 'Volumes', module: 'volumes', may: sees },
  { address: 'storage/nodes', entry: 'Storage', tab: 'Nodes', module: 'nodes', may: sees },
  { address: 'activity', entry: 'Activity', tab: 'Load and jobs', module: 'activity', may: sees },
  { address: 'activity/log', entry: 'Activity', tab: 'Audit log', module: 'audit', may: mayAdmin },
  { address: 'settings', entry: 'Settings', module: 'settings', may: mayAdmin },
  { address: 'setup', entry: 'Settings', module: 'setup', may: mayAdmin },
  {
    address: 'account',
    entry: 'Account',
    module: 'account',
    may: () => !/^(token |local administrator$)/.test(me.user),
  }, // those are no users
]

// Other addresses, mostly of earlier releases, and where they lead. The first that fits counts.
const redirects = Object.entries({
  mine: 'files/',
  'users/people': 'people',
  'users/tokens': 'people',
  'users/policies': 'people/groups',
  'users/links': 'sharing',
  'users/log': 'activity/log',
  users: 'people',
  link: 'sharing',
  access: 'sharing',
  machines: 'devices',
  drives: 'storage/drives',
  volumes: 'storage/volumes',
})

// allowed lists the pages for the person who is signed in.
export const allowed = () => pages.filter(p => p.may())

// route finds the page for an address such as #files/main/photos?sort=size, and the hash that it has today. An
// address without a page for this person leads to the first below it, or else to the first of all.
/** @param {string} hash */
export function route(hash) {
  let [, path, query] = /^#?([^?]*)(.*)$/.exec(hash) ?? ['', '', '']
  /** @param {string} address */
  const within = address => (path + '/').startsWith(address + '/')
  const moved = redirects.find(([old]) => within(old))
  if (moved) path = moved[1] + path.slice(moved[0].length)
  let page = allowed().findLast(p => within(p.address))
  if (!page) {
    page = allowed().find(p => p.address.startsWith(path + '/')) ?? allowed()[0]
    path = page.address
    query = ''
  }
  const rest = path.slice(page.address.length).split('/').slice(1)
  return { page, hash: '#' + path + query, at: { page: page.address, rest, query: new URLSearchParams(query) } }
}

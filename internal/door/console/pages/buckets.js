// What each bucket was used for in this month, what that costs, and what the last deep scrub has proved of it.
import { h, bytes, count, section, table, time } from './dom.js'

/** @param {number} amount @param {string} currency */
const money = (amount, currency) => new Intl.NumberFormat('en', { style: 'currency', currency }).format(amount)

/** @param {Api.BucketUse['cost']} c */
function cost(c) {
  if (!c) return 'Unknown: Strake has no prices for this bucket. Your provider shows the cost.'
  const [total, storage, downloads, requests] = [c.total, c.storage, c.downloads, c.requests].map(v =>
    money(v, c.currency),
  )
  return [
    h('b', total),
    h('p', `A month's storage ${storage}, downloads ${downloads}, requests ${requests}, at ${c.prices}.`),
  ]
}

// bucketsCard is made from the status s.
/** @param {Api.Status} s */
export function bucketsCard(s) {
  if (!s.buckets?.length) return null
  return section(
    'Buckets this month',
    table(
      ['Bucket', 'Stored', 'Requests', 'Downloaded', 'Estimated cost'],
      s.buckets.map(b => [
        [b.drives.length > 0 && h('b', b.drives.join(', ')), h('p', h('code', b.bucket))],
        bytes(b.stored),
        [count(b.puts + b.gets + b.heads + b.lists + b.deletes, 'request'), h('p', 'since ', time(b.since))],
        [
          bytes(b.downloaded),
          h(
            'p',
            `${bytes(b.background_downloaded)} by upkeep. Scheduled scrubs may download ${bytes(b.scrub_budget)} in four weeks.`,
          ),
        ],
        [cost(b.cost), b.price_note && h('p', `${b.price_note}.`)],
      ]),
    ),
    s.scrubs.flatMap(k => k.buckets ?? []).map(b => h('p', `Last deep scrub of ${b.text}.`)),
  )
}

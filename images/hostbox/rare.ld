/* Functions that rarely run. Sorted, their copies are neighbours, and compress better. */
OVERWRITE_SECTIONS {
  .text : {
    *(SORT_BY_NAME(.text.unlikely.*))
    *(SORT_BY_NAME(.text.*core..fmt..Debug*))
    *(SORT_BY_NAME(.text.*core..error..Error*))
    *(SORT_BY_NAME(.text._ZN4core5error*))
    *(.text .text.*)
  }
}
